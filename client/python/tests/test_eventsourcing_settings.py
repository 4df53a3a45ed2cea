"""The environment variables."""

import secrets
import subprocess

import pytest
from eventsourcing.application import Application
from eventsourcing.domain import Aggregate
from eventsourcing.persistence import InfrastructureFactoryError, InterfaceError
from eventsourcing.popo import POPOTrackingRecorder
from eventsourcing.utils import Environment
from eventsourcing_support import events, settings, shop
from local_cluster import Cluster, program

from headwater.eventsourcing import HeadwaterFactory


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("HEADWATER_NODES", ""),
        ("HEADWATER_NODES", "127.0.0.1:port"),
        ("PERSISTENCE_PREFIX", "no-slash"),
        ("PERSISTENCE_TIMEOUT", "5s"),
        ("PERSISTENCE_TIMEOUT", "nan"),
        ("SHOP_PERSISTENCE_TIMEOUT", "0"),
        ("PERSISTENCE_SETTLE_TIMEOUT", "inf"),
        ("HEADWATER_USER", "without-secret"),
        ("HEADWATER_SECRET_FILE", "missing.secret"),
        ("HEADWATER_TLS_CA", "missing.pem"),
        ("APPLICATION_RECORDER_TOPIC", "eventsourcing.popo:Missing"),
        ("APPLICATION_RECORDER_TOPIC", "eventsourcing.popo:POPOApplicationRecorder"),
    ],
)
def test_a_bad_variable_is_named(cluster, name, value):
    with pytest.raises(InfrastructureFactoryError, match=name):
        shop(cluster, **{name: value}).application_recorder()


@pytest.mark.parametrize("name", ["USER", "SECRET", "SECRET_FILE", "TLS_CA"])
def test_an_empty_variable_is_named(cluster, name):
    with pytest.raises(InfrastructureFactoryError, match=f"HEADWATER_{name} is empty"):
        shop(cluster, **{f"HEADWATER_{name}": ""})


def test_names_cannot_overlap(cluster, prefix):
    with pytest.raises(InfrastructureFactoryError, match="must not contain"):
        HeadwaterFactory(Environment("shop/events", settings(cluster, prefix)))
    with pytest.raises(InfrastructureFactoryError, match="reserved"):
        shop(cluster).aggregate_recorder("tracking")


def test_a_view_of_another_module_is_refused(cluster):
    with pytest.raises(InfrastructureFactoryError, match="subclass of HeadwaterTrackingRecorder"):
        shop(cluster).tracking_recorder(POPOTrackingRecorder)


def test_two_variables_are_enough(cluster, client):
    env = {"PERSISTENCE_MODULE": "headwater.eventsourcing", "APPLICATION_HEADWATER_NODES": cluster.rw}
    with Application(env) as application:
        application.save(aggregate := Aggregate())
    assert client.head(f"eventsourcing/application/events/{aggregate.id}").seqno == 1


def test_a_user_needs_only_the_prefix_of_the_application(tmp_path):
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text(secrets.token_hex())
    command = [program("headwater"), "user", "ann", "--role", "writer", "--shards", "test/shop/", "--file", "users"]
    secret = subprocess.check_output(command, cwd=tmp_path, text=True).strip()
    with Cluster(tmp_path, "--secret-file", "secret", "--users", "users", replicas=0) as cluster:

        def save(prefix, secret):
            factory = shop(cluster, prefix, HEADWATER_USER="ann", HEADWATER_SECRET=secret)
            return factory.application_recorder().insert_events(events("a", 1))

        assert save("test/", secret) == [1]
        with pytest.raises(InterfaceError):
            save("other/", secret)
        with pytest.raises(InterfaceError):
            save("test/", "wrong")
