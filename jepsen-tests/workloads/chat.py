"""What chat calls cost: while they pass, in the journal, on disk and in a phrase search."""

from __future__ import annotations

import json
import math
import statistics
import time
import urllib.request
from contextlib import AbstractContextManager
from pathlib import Path

from .chat_call import Load
from .processes import Figures, disk_bytes, measure, processor_seconds, run, server

CALLS_PER_SECOND = 25
# LiteLLM would need more than two cores for the full rate. A call costs more at a low rate, so the
# others are measured at this one too.
LOW_CALLS_PER_SECOND = 2
EVENT_SECONDS = 0.015
JOURNALED_CALLS = 200
# For a minute after its start, the console has new entries sealed at once for its first visitor.
WARM_UP_SECONDS = 62

NGINX = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
  access_log off; client_body_buffer_size 64k;
  client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .;
  uwsgi_temp_path .; scgi_temp_path .;
  upstream model {{ server 127.0.0.1:{model}; keepalive 256; }}
  server {{
    listen 127.0.0.1:{port};
    location / {{
      proxy_pass http://model; proxy_http_version 1.1; proxy_buffering off;
      proxy_set_header Connection "";
    }}
  }}
}}
"""


class Chat:
    """The measurements of one build, in an empty directory."""

    def __init__(self, programs: Path, folder: Path, port: int) -> None:
        self.candor = programs / "candor"
        self.folder = folder
        self.ledger = folder / "ledger"
        self.log = folder / "server.log"
        self.port = port
        self.model_port = port + 1
        self.upstream = f"http://127.0.0.1:{self.model_port}"

    def serve(self, *flags: object) -> AbstractContextManager[int]:
        addresses = [f"--listen=127.0.0.1:{self.port}", f"--upstream={self.upstream}/v1"]
        return server(self.port, self.log, self.candor, "serve", self.ledger, *addresses, *flags)

    def warm_up(self) -> None:
        if self.candor.with_name("candor-console").is_file():
            time.sleep(WARM_UP_SECONDS)

    def fill(self, calls: int) -> None:
        Load(self.port, self.model_port, 0).run(calls, math.inf)

    def await_recorded(self) -> None:
        client = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        url = f"http://127.0.0.1:{self.port}/metrics"
        while b"candor_gateway_waiting_calls 0" not in client.open(url).read():
            time.sleep(0.2)

    def paced(self, name: str, pid: int, seconds: int, per_second: int) -> Figures:
        self.fill(8)
        load = Load(self.port, self.model_port, EVENT_SECONDS)
        started = processor_seconds(pid)
        load.run(max(4, seconds * per_second), per_second)
        if name == "Candor":
            self.await_recorded()

        times = load.first_token_seconds
        each = (processor_seconds(pid) - started) / len(times)
        slow = statistics.quantiles(times, n=100, method="inclusive")[-1]
        return {
            f"{name}, {per_second} a second: processor time for a chat call, in ms": each * 1_000,
            f"{name}, {per_second} a second: time to the first token, p99, in ms": slow * 1_000,
        }

    def proxies(self, seconds: int, litellm: Path | None) -> Figures:
        """The model answers at once, so the time to the first token is all that a proxy adds."""
        rates = [CALLS_PER_SECOND, *([LOW_CALLS_PER_SECOND] if litellm else [])]
        figures: Figures = {}
        with self.serve() as pid:
            self.warm_up()
            for rate in rates:
                figures |= self.paced("Candor", pid, seconds, rate)

        config = self.folder / "nginx.conf"
        config.write_text(NGINX.format(port=self.port, model=self.model_port))
        nginx = ["nginx", "-p", self.folder, "-c", config, "-e", "stderr"]
        with server(self.port, self.log, *nginx) as pid:
            for rate in rates:
                figures |= self.paced("nginx", pid, seconds, rate)

        if litellm:
            with self.litellm(litellm, {}) as pid:
                figures |= self.paced("LiteLLM", pid, seconds, LOW_CALLS_PER_SECOND)
        return figures

    def litellm(self, program: Path, settings: dict[str, object]) -> AbstractContextManager[int]:
        model = {"model": "openai/helper", "api_base": self.upstream + "/v1", "api_key": "none"}
        config = self.folder / "litellm.yaml"
        models = [{"model_name": "helper", "litellm_params": model}]
        config.write_text(json.dumps({"model_list": models, "litellm_settings": settings}))
        variables = [
            "LITELLM_LOCAL_MODEL_COST_MAP=True",
            "LITELLM_LOG=ERROR",
            # It is faster without a key, and it only listens on loopback.
            "LITELLM_DANGEROUSLY_PERMIT_WEAK_OR_UNSET_MASTER_KEY=true",
        ]
        flags = ["--config", config, "--host=127.0.0.1", f"--port={self.port}"]
        return server(self.port, self.log, "env", *variables, program, *flags)

    def journal(self, client_config: str) -> Figures:
        """The cluster of this configuration must be down."""
        config = self.folder / "gateway.toml"
        config.write_text(
            f'listen = "127.0.0.1:{self.port}"\nfolder = "{self.folder}/journal"\n'
            f'[[routes]]\nname = "model"\nupstream = "{self.upstream}"\n'
            'store_content = true\nrecording = "best_effort"\n'
        )
        gateway = [self.candor, "gateway", "--config", config]
        with server(self.port, self.log, "env", f"CANDOR_CONFIG={client_config}", *gateway):
            self.fill(JOURNALED_CALLS)
            files = (self.folder / "journal").rglob("*.jsonl")
            size = sum(len(file.read_bytes().rstrip(b"\0")) for file in files)
        return {"journal for a chat call, in kB": size / JOURNALED_CALLS / 1_000}

    def stored(self, calls: int) -> Figures:
        """Searches the calls for a phrase that none has, and measures each volume."""
        find = [self.candor, "record", "find", "--output=json", "--config", self.ledger]
        backup = self.folder / "backup"
        with self.serve():
            self.fill(calls)
            self.await_recorded()
            size = json.loads(run(*find))["size"]
            search = measure(*find, "--phrase=my teapot arrived cracked", f"--max-records={calls}")
            # A search for its records makes the ledger seal them.
            added = json.loads(run(*find, "--kind=content_search"))["size"] - size
            run(self.candor, "backup", "create", backup, "--config", self.ledger / "operator.toml")

        searched = json.loads(search.output)["searched"]["records"]
        figures = {
            "phrase search, in calls a second": searched / search.seconds,
            f"entries for a search of {calls:,} calls, with seals": added,
        }
        volumes = {
            "a node": disk_bytes(self.ledger / "data/node", "raft", "checkpoints"),
            "the index": disk_bytes(self.ledger / "data/anchor"),
            "the console": disk_bytes(self.ledger / "data/console"),
            "the backup": disk_bytes(backup, "checkpoints"),
        }
        for name, used in volumes.items():
            figures[f"a chat call and its search in {name}, in kB"] = used / calls / 1_000
        return figures
