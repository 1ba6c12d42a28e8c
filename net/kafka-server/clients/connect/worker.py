"""A Kafka Connect worker in distributed mode, and its REST API."""

import json
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from applications import Application
from lines import PATIENCE_SECONDS
from node import Cluster, free_addresses

MAIN = "org.apache.kafka.connect.cli.ConnectDistributed"
# A proxy from the environment must not get requests for loopback.
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
STARTING, REBALANCING = 404, 409


class Worker(Application):
    def __init__(
        self, cluster: Cluster, directory: Path, plugins: Path | None = None, settings: dict[str, str] | None = None
    ) -> None:
        [self.address] = free_addresses(1)
        overrides: dict[str, object] = {"bootstrap.servers": cluster.kafka, "listeners": f"http://{self.address}"}
        overrides.update(settings or {})
        if plugins:
            overrides["plugin.path"] = plugins
        super().__init__("connect", MAIN, Path(__file__).with_name("worker.properties"), overrides, directory)

    def request(self, method: str, path: str, body: object = None) -> Any:
        """The response, which is retried while the worker starts or rebalances."""
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(f"http://{self.address}{path}", data, headers, method=method)
        responses: list[bytes] = []

        def attempt() -> str:
            try:
                with HTTP.open(request, timeout=PATIENCE_SECONDS) as response:
                    responses.append(response.read())
                return "a response"
            except urllib.error.HTTPError as error:
                failure = f"{method} {path}: {error.code} {error.read().decode()}"
                assert error.code in (STARTING, REBALANCING) or error.code >= 500, failure
                return failure
            except OSError as error:
                return f"{method} {path}: {error}"

        self.wait_for("a response", attempt)
        return json.loads(responses[0] or "null")

    def configure(self, connector: str, config: dict[str, str]) -> None:
        self.request("PUT", f"/connectors/{connector}/config", config)
        self.wait_until_running(connector)

    def wait_until_running(self, connector: str) -> None:
        """Waits until the connector's only task runs on this worker."""

        def tasks() -> list[tuple[str, str]]:
            found = self.request("GET", f"/connectors/{connector}/status")["tasks"]
            assert all(task["state"] != "FAILED" for task in found), found
            return [(task["state"], task["worker_id"]) for task in found]

        self.wait_for([("RUNNING", self.address)], tasks)

    def offsets(self, connector: str) -> list[dict[str, Any]]:
        return [one["offset"] for one in self.request("GET", f"/connectors/{connector}/offsets")["offsets"]]
