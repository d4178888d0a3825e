"""The events of all services are in one stream. `quorate service consume` posts each one to each service."""

import os
import uuid
from urllib.parse import unquote

import quorate

STREAM = "shop:events"
STREAM_LEN_MAX = 1_000_000
IS_CHOREOGRAPHY = os.environ.get("SHOP_STYLE") == "choreography"

cluster = quorate.Client.from_env()


def publish(kind, order_id, payload, event_id=None):
    """Adds an event in the form that `quorate service relay` gives it. An event can arrive twice, so this can repeat."""
    fields = {"id": event_id or str(uuid.uuid4()), "aggregatetype": "order", "aggregateid": order_id, "type": kind}
    # A consumer that is further behind than this length reports how many events it has lost.
    command = ["XADD", STREAM, "MAXLEN", "~", STREAM_LEN_MAX, "*", *sum(fields.items(), ()), "payload", quorate.dumps(payload)]
    cluster.request("POST", "/v1/keyspaces/redis/commands", command, is_repeatable=True)


def receiver(handlers):
    """The route for events. `handlers` maps types to functions that get the id of the order and the payload."""

    def receive(headers, payload):
        handle = handlers.get(headers["ce-type"])
        if handle:
            handle(unquote(headers["ce-subject"]), payload)
        return 200, {}

    return receive


def as_step(order_id, step, refusals="", operation="action"):
    """The headers that a saga would send. With them, the reaction to an event has one outcome, too."""
    return {"saga-id": order_id, "saga-step": step, "saga-operation": operation, "saga-refusals": refusals}
