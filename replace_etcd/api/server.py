"""Runs the API as a server: clients, TLS, the listening socket, and a graceful shutdown."""

import asyncio
import signal
import socket
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import structlog
import uvicorn

from replace_etcd.api import app as application
from replace_etcd.api import pagerduty
from replace_etcd.api.middleware import ConnectionLimit
from replace_etcd.api.services import Metrics, Services
from replace_etcd.api.settings import ApiSettings
from replace_etcd.api.tokens import TokenFile
from replace_etcd.audit import schema
from replace_etcd.audit.keeper import AuditKeeper
from replace_etcd.models.cluster_identity import task_queue_of
from replace_etcd.runtime import listening, logs
from replace_etcd.runtime.files import check_size
from replace_etcd.settings import Settings
from replace_etcd.temporal import service

SHUTDOWN_TIMEOUT_SECONDS = 20


class CannotServe(Exception):
    """The API cannot start; the message is one sentence that says why and what to do."""


async def serve(settings: ApiSettings, shared: Settings) -> None:
    """Serve until SIGTERM or SIGINT, then finish the open requests.

    `shared` holds the settings that the API has in common with the worker.
    """
    if settings.pagerduty_secrets_file is not None:
        # Called only to fail at the start if the file is unusable.
        pagerduty.read_secrets(settings.pagerduty_secrets_file)
    if lack := schema.missing_driver(shared.audit):  # unlike an outage, this does not end by itself
        raise CannotServe(lack)
    tokens = TokenFile(settings.tokens_file)
    config = _config(settings)
    listeners = _listen(settings)
    keeper = AuditKeeper(shared.audit)
    try:
        services = Services(
            await service.connect(logs.temporal_runtime()),
            keeper,
            settings,
            tokens,
            shared.task_queue,
            Metrics(),
            shared.stateful_set,
            shared.admin_cluster,
            _task_queues(settings, shared),
        )
        server = _Server(config, settings.max_connections)
        app = application.build(services, lambda: server.should_exit)
        config.app = ConnectionLimit(app, services, server.is_full)
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, server.handle_exit, number, None)
        await server.serve(sockets=listeners)
    finally:
        for listener in listeners:
            listener.close()
        await keeper.close()


class _Server(uvicorn.Server):
    """A uvicorn server that logs its address, and exits with code 0 after a signal instead of raising it again."""

    def __init__(self, config: uvicorn.Config, max_connections: int) -> None:
        super().__init__(config)
        self._max_connections = max_connections

    def is_full(self) -> bool:
        """Whether more connections are open than the settings allow, idle connections included."""
        return len(self.server_state.connections) > self._max_connections

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Do nothing: `serve` has installed the signal handlers."""
        yield

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets)
        scheme = "https" if self.config.ssl_certfile else "http"
        for one in sockets or []:
            host, port = one.getsockname()[:2]
            url = f"{scheme}://{f'[{host}]' if ':' in host else host}:{port}"
            structlog.get_logger().info("the API listens", url=url)


def _task_queues(settings: ApiSettings, shared: Settings) -> Mapping[str, str]:
    """The task queue of each admin cluster; `REPLACE_ETCD_TASK_QUEUE` applies to the default admin cluster."""
    default = {shared.admin_cluster: shared.task_queue} if shared.admin_cluster else {}
    return {name: task_queue_of(name) for name in settings.admin_clusters if name} | default


def _config(settings: ApiSettings) -> uvicorn.Config:
    """Uvicorn's configuration, with TLS and the time limits of connections; the middleware has the other limits."""
    config = uvicorn.Config(
        app="",  # set by `serve`, which needs a client first
        interface="asgi3",
        http="h11",
        ws="none",
        lifespan="off",
        log_config=None,
        access_log=False,
        server_header=False,
        proxy_headers=bool(settings.trusted_proxies),
        forwarded_allow_ips=settings.trusted_proxies or None,
        timeout_keep_alive=10,
        timeout_graceful_shutdown=SHUTDOWN_TIMEOUT_SECONDS,
        h11_max_incomplete_event_size=32_768,
        ssl_certfile=settings.tls_certificate,
        ssl_keyfile=settings.tls_key,
        ssl_ca_certs=str(settings.tls_client_ca) if settings.tls_client_ca else None,
        ssl_cert_reqs=ssl.CERT_REQUIRED if settings.tls_client_ca else ssl.CERT_NONE,
    )
    _check_tls(settings)
    return config


def _check_tls(settings: ApiSettings) -> None:
    """Load the TLS files before listening, so that an unusable file is reported in one sentence."""
    if settings.tls_certificate is None:
        return
    files = [path for path in (settings.tls_certificate, settings.tls_key, settings.tls_client_ca) if path]
    for path in files:
        try:
            path.open("rb").close()
            check_size(path)
        except OSError as error:
            raise CannotServe(f"cannot read {path}, which is needed for TLS: {error.strerror}") from None
    try:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(settings.tls_certificate, settings.tls_key, password=_no_passphrase)
        if settings.tls_client_ca:
            context.load_verify_locations(settings.tls_client_ca)
    except (ssl.SSLError, OSError) as error:
        names = ", ".join(str(path) for path in files)
        raise CannotServe(
            f"cannot use {names} for TLS: {error.strerror or error}; they must be PEM files"
        ) from None


def _no_passphrase() -> str:
    """Refuse an encrypted key. Without this callback, OpenSSL would wait for a passphrase from the terminal."""
    raise CannotServe(
        "the key in REPLACE_ETCD_API_TLS_KEY is encrypted: decrypt it with `openssl pkey -in KEY -out NEW`,"
        " and let only this user read the new file"
    )


def _listen(settings: ApiSettings) -> list[socket.socket]:
    try:
        return listening.listen(settings.host, settings.port)
    except OSError as error:
        raise CannotServe(
            f"cannot listen on {settings.listen}: {error.strerror or error}; set REPLACE_ETCD_API_LISTEN"
        ) from None
