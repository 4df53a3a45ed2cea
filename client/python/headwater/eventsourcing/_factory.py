"""Builds the recorders from environment variables."""

from contextlib import suppress
from typing import TypeVar

from eventsourcing.persistence import AggregateRecorder, InfrastructureFactory, InfrastructureFactoryError
from eventsourcing.utils import Environment, EnvType, TopicError, resolve_topic

from headwater import Client, InvalidArgumentError

from ._datastore import HeadwaterDatastore, HeadwaterRecorder
from ._events import HeadwaterAggregateRecorder, HeadwaterApplicationRecorder, HeadwaterProcessRecorder
from ._snapshots import HeadwaterSnapshotRecorder
from ._tracking import HeadwaterTrackingRecorder

R = TypeVar("R", bound=HeadwaterRecorder)
SECONDS_MAX = 3600


class HeadwaterFactory(InfrastructureFactory[HeadwaterTrackingRecorder]):
    def __init__(self, env: Environment | EnvType | None) -> None:
        super().__init__(env)
        self.datastore = _open(self.env)

    def aggregate_recorder(self, purpose: str = "events") -> AggregateRecorder:
        if purpose == "events":
            return HeadwaterAggregateRecorder(self.datastore)
        if purpose in ("tracking", "view") or "/" in purpose:
            raise InfrastructureFactoryError(f"the purpose {purpose!r} is reserved or contains '/'")
        return HeadwaterSnapshotRecorder(self.datastore, purpose)

    def application_recorder(self) -> HeadwaterApplicationRecorder:
        return self._recorder(HeadwaterApplicationRecorder, self.APPLICATION_RECORDER_TOPIC)

    def process_recorder(self) -> HeadwaterProcessRecorder:
        return self._recorder(HeadwaterProcessRecorder, self.PROCESS_RECORDER_TOPIC)

    def tracking_recorder(
        self, tracking_recorder_class: type[HeadwaterTrackingRecorder] | None = None
    ) -> HeadwaterTrackingRecorder:
        if tracking_recorder_class is None:
            return self._recorder(HeadwaterTrackingRecorder, self.TRACKING_RECORDER_TOPIC)
        return _subclass(tracking_recorder_class, HeadwaterTrackingRecorder, "the view")(self.datastore)

    def close(self) -> None:
        self.datastore.close()

    def _recorder(self, base: type[R], key: str) -> R:
        topic = self.env.get(key)
        try:
            chosen = resolve_topic(topic) if topic else base
        except TopicError as error:
            raise InfrastructureFactoryError(f"{_variable(self.env, key)} is invalid: {error}") from error
        return _subclass(chosen, base, _variable(self.env, key))(self.datastore)


def _subclass(chosen: object, base: type[R], source: str) -> type[R]:
    if isinstance(chosen, type) and issubclass(chosen, base):
        return chosen
    raise InfrastructureFactoryError(f"{source} must be a subclass of {base.__name__}, but is {chosen!r}")


def _open(env: Environment) -> HeadwaterDatastore:
    nodes = env.get("HEADWATER_NODES")
    if not nodes:
        raise InfrastructureFactoryError(f"set {_variable(env, 'HEADWATER_NODES')} to HOST:PORT of at least one node")
    if "/" in env.name:
        raise InfrastructureFactoryError(f"the application name {env.name!r} must not contain '/'")
    # A node refuses to start with an unknown HEADWATER_ variable, so only those of the CLI have that prefix.
    prefix = env.get("PERSISTENCE_PREFIX", "eventsourcing/")
    if not prefix.endswith("/"):
        raise InfrastructureFactoryError(f"{_variable(env, 'PERSISTENCE_PREFIX')} must end with '/', but is {prefix!r}")
    timeout = _seconds(env, "PERSISTENCE_TIMEOUT", "5")
    keys = ["HEADWATER_USER", "HEADWATER_SECRET", "HEADWATER_SECRET_FILE", "HEADWATER_TLS_CA"]
    for key in keys:
        if env.get(key) == "":
            raise InfrastructureFactoryError(f"{_variable(env, key)} is empty; give it a value or unset it")
    user, secret, secret_file, tls_ca = map(env.get, keys)

    def connect() -> Client:
        try:
            return Client.connect(
                nodes, user=user, secret=secret, secret_file=secret_file, tls_ca=tls_ca, timeout=timeout
            )
        except (InvalidArgumentError, OSError) as error:
            given = [_variable(env, key) for key in ["HEADWATER_NODES", *keys] if env.get(key) is not None]
            raise InfrastructureFactoryError(f"{error}; check {', '.join(given)}") from error

    prefix += f"{env.name.lower() or 'default'}/"
    return HeadwaterDatastore(connect, prefix, _seconds(env, "PERSISTENCE_SETTLE_TIMEOUT", "30"), timeout)


def _seconds(env: Environment, key: str, default: str) -> float:
    text = env.get(key, default)
    with suppress(ValueError):
        if 0 < float(text) <= SECONDS_MAX:
            return float(text)
    raise InfrastructureFactoryError(
        f"{_variable(env, key)} must be a number of seconds above 0 and up to {SECONDS_MAX}, but is {text!r}"
    )


def _variable(env: Environment, key: str) -> str:
    """The name under which `key` is set, which can start with the application's name."""
    return next((name for name in env.create_keys(key) if name in env), key)
