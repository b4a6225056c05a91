"""A small MCP server whose tools misbehave on request. As a program, it speaks stdio."""

from __future__ import annotations

import json
import sys
from typing import Any

TASK_ENDS: dict[str, Any] = {
    "completed": {"result": {"content": []}},
    "failed": {"error": {"code": -1}},
}


def call(number: Any, tool: str, arguments: Any = None, **params: Any) -> dict[str, Any]:
    """Builds a tool call."""
    return request(number, "tools/call", name=tool, arguments=arguments or {}, **params)


def request(number: Any, method: str, **params: Any) -> dict[str, Any]:
    return {"jsonrpc": "2.0", "id": number, "method": method, "params": params}


def result(number: Any, text: str = "done", **fields: Any) -> dict[str, Any]:
    """Builds the response to a tool call."""
    content = [{"type": "text", "text": text}]
    return {"jsonrpc": "2.0", "id": number, "result": {"content": content, **fields}}


def respond(message: dict[str, Any]) -> list[dict[str, Any]]:
    """Returns the messages that follow one from the client."""
    number, params = message.get("id"), message.get("params", {})
    reply = {"jsonrpc": "2.0", "id": number}
    action = params.get("name", message.get("method"))
    if action == "exit":
        sys.exit(7)
    if number is None or action == "hang":
        return []
    if action == "tools/list":
        tool = {"name": "echo", "description": params.get("description", "")}
        return [{**reply, "result": {"tools": [tool]}}]
    if action == "reject":
        return [{**reply, "error": {"code": -32602, "message": "no"}}]
    if action == "ask" and "inputResponses" not in params:
        return [{**reply, "result": {"resultType": "input_required", "requestState": "s"}}]
    if action == "defer":
        return [{**reply, "result": {"task": {"taskId": "t", "status": "working"}}}]
    if action == "start":
        task = {"resultType": "task", "taskId": params["arguments"]["end"], "status": "working"}
        return [{**reply, "result": task}]
    if action == "tasks/get":
        status = params.get("status", params["taskId"])
        state = {"taskId": params["taskId"], "status": status, **TASK_ENDS.get(status, {})}
        return [{**reply, "result": state}]
    if action == "garble":
        return [{**reply, "result": {}}]
    # The server's own request has the same ID as the call.
    ping = request(number, "ping")
    return [ping, result(number, json.dumps(params.get("arguments")), isError=action == "fail")]


if __name__ == "__main__":
    print("a line that is no message", flush=True)
    for line in sys.stdin:
        for response in respond(json.loads(line)):
            print(json.dumps(response), flush=True)
