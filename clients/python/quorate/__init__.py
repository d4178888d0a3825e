"""What a service needs to work with Quorate: sagas, idempotency keys, locks and sessions.

    client = Client("10.0.0.1:2379,10.0.0.2:2379", cacert="ca.pem", user="shop", password=password)

    # A saga. With the same id, it runs only once.
    saga = client.start_saga("order", {"amount": Decimal("19.90")}, id="order-7", wait=10)

    # A step of a saga, in the transaction of its effect. `connection` is one to PostgreSQL or SQLite.
    status, body = once(connection, sqlite3.paramstyle, request.headers, lambda: charge(connection, order))

    # A request with an idempotency key: it is carried out once, however often it comes.
    status, body = client.idempotent("payments", key, fingerprint, lambda is_recovering: charge(order))

    # A lock. The receiver of each write compares the token.
    with client.lock("inventory") as lock:
        requests.put(url, headers={"Fencing-Token": str(lock.token)}, data=stock)

`AsyncClient` and `once_async` do the same with asyncio. The package needs Python 3.9 or newer, and no other package.
"""

from ._blocking import Client, Lock
from ._client import AsyncClient, AsyncLock
from ._json import dumps, loads
from ._once import once, once_async
from ._types import LockLost, Options, QuorateError, Saga, SagaPage, Step

__version__ = "0.1.0"
__all__ = [
    "AsyncClient",
    "AsyncLock",
    "Client",
    "Lock",
    "LockLost",
    "Options",
    "QuorateError",
    "Saga",
    "SagaPage",
    "Step",
    "dumps",
    "loads",
    "once",
    "once_async",
]
