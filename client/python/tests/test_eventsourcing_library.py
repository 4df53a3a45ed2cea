"""The library's own test cases. The subclasses only supply their hooks."""

import os
from typing import ClassVar
from uuid import uuid4

import pytest
from eventsourcing.persistence import InfrastructureFactory
from eventsourcing.tests import application, persistence, projection
from eventsourcing.utils import Environment, get_topic
from eventsourcing_support import Counters, settings

from headwater import eventsourcing as module


@pytest.fixture(autouse=True)
def environment(cluster, prefix, monkeypatch):
    for name, value in settings(cluster, prefix).items():
        monkeypatch.setenv(name, value)


def factory():
    return InfrastructureFactory.construct(os.environ)


class TestAggregateRecorder(persistence.AggregateRecorderTestCase):
    def create_recorder(self):
        return factory().aggregate_recorder()


class TestSnapshotRecorder(persistence.AggregateRecorderTestCase):
    def create_recorder(self):
        return factory().aggregate_recorder("snapshots")


class TestApplicationRecorder(persistence.ApplicationRecorderTestCase):
    test_insert_subscribe = persistence.ApplicationRecorderTestCase.optional_test_insert_subscribe

    def create_recorder(self):
        return factory().application_recorder()


class TestApplicationRecorderWithTextIdsFromVersionZero(TestApplicationRecorder):
    INITIAL_VERSION = 0

    def new_originator_id(self):
        return f'order/"é\n{uuid4()}'


class TestNonInterleaving(persistence.NonInterleavingNotificationIDsBaseCase):
    def create_recorder(self):
        return factory().application_recorder()


class TestTrackingRecorder(persistence.TrackingRecorderTestCase):
    def create_recorder(self):
        return factory().tracking_recorder()


class TestProcessRecorder(persistence.ProcessRecorderTestCase):
    def create_recorder(self):
        return factory().process_recorder()


class TestFactory(persistence.InfrastructureFactoryTestCase):
    def setUp(self):
        self.env = Environment("TestCase", os.environ)
        super().setUp()

    def expected_factory_class(self):
        return module.HeadwaterFactory

    def expected_aggregate_recorder_class(self):
        return module.HeadwaterAggregateRecorder

    def expected_application_recorder_class(self):
        return module.HeadwaterApplicationRecorder

    def expected_tracking_recorder_class(self):
        return module.HeadwaterTrackingRecorder

    def expected_process_recorder_class(self):
        return module.HeadwaterProcessRecorder

    def tracking_recorder_subclass(self):
        return Counters


class TestExampleApplication(application.ExampleApplicationTestCase):
    expected_factory_topic = get_topic(module.HeadwaterFactory)


class TestApplication(application.ApplicationTestCase):
    pass


class TestView(projection.EventCountersViewTestCase):
    def construct_event_counters_view(self):
        return factory().tracking_recorder(Counters)


class TestProjection(projection.AggregateEventCountersProjectionTestCase):
    view_class = Counters


class TestProjectionOfDcbApplication(projection.TaggedDecisionCountersProjectionTestCase):
    """Only the view is in Headwater: the module has no DCB recorder."""

    view_class = Counters
    env: ClassVar = {
        "DCBAPPLICATION_PERSISTENCE_MODULE": "eventsourcing.dcb.popo",
        "MAPPER_TOPIC": "eventsourcing.dcb.msgpack:MessagePackMapper",
    }


class TestEventSourcedProjection(projection.EventSourcedProjectionTestCase):
    pass
