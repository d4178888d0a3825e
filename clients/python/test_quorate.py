"""Needs a cluster. The variables of the command `quorate` say where it is, and who logs in."""

import asyncio
import json
import os
import sqlite3
import ssl
import subprocess
import tempfile
import threading
import time
import unittest
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from unittest import mock

from quorate import AsyncClient, Client, LockLost, QuorateError, dumps, loads, once, once_async

ENDPOINTS = os.environ.get("QUORATE_ENDPOINTS", "127.0.0.1:2379")
BARRIER = Path(__file__).parents[2] / "services" / "saga" / "participant" / "barrier.sql"
RESPONSES = json.loads(BARRIER.with_name("responses.json").read_text())
EXACT = {"amount": Decimal("12345678901234.5678"), "serial": 2**70 + 1, "text": 'é "1.5"'}
APPROVAL = '[saga]\nname = "approval"\n[[step]]\nname = "approve"\nkind = "wait"\nsignal = true\n'
TEMPORARY = (401, 403, 408, 425, 429, 500, 502, 503, 504)


def headers(operation="action", saga="s1", run="r1", refusals=""):
    return {"Saga-Id": saga, "Saga-Run": run, "saga-step": "charge", "Saga-Operation": operation, "Saga-Refusals": refusals}


class Json(unittest.TestCase):
    def test_numbers_keep_their_digits(self):
        text = '[12345678901234.5678, 19.90, -1E+400, 1180591620717411303425, "1.5"]'
        self.assertEqual(dumps(loads(text)), text)
        for number in float("nan"), Decimal("NaN"), Decimal("Infinity"):
            self.assertRaises(ValueError, dumps, number)


class Once(unittest.TestCase):
    ISOLATION_LEVEL = ""

    def setUp(self):
        self.db = sqlite3.connect(":memory:", isolation_level=self.ISOLATION_LEVEL)
        self.addCleanup(self.db.close)
        self.db.executescript(BARRIER.read_text() + "CREATE TABLE charge (amount integer);")

    def operate(self, effect, *which):
        response = once(self.db, sqlite3.paramstyle, headers(*which), effect)
        self.assertFalse(self.db.in_transaction)
        return response

    def charge(self, status=200, body=EXACT):
        self.db.execute("INSERT INTO charge VALUES (30)")
        return status, body

    def charges(self):
        return self.db.execute("SELECT count(*) FROM charge").fetchone()[0]

    def test_an_id_that_is_used_again_has_its_own_effect(self):
        for run in "r1", "r2", "r2":
            self.operate(self.charge, "action", "s1", run)
        self.assertEqual(self.charges(), 2)

    def test_a_repeated_request_has_no_second_effect(self):
        self.assertEqual([self.operate(self.charge) for _ in range(2)], [(200, EXACT)] * 2)
        self.assertEqual(self.charges(), 1)

    def test_an_action_after_its_compensation_has_no_effect(self):
        self.assertEqual(self.operate(self.fail, "compensation"), (200, {}))
        self.assertEqual(self.operate(self.fail)[0], 410)
        self.assertEqual(self.operate(self.fail, "other")[0], 400)

    def test_an_exception_undoes_everything(self):
        self.assertRaises(ZeroDivisionError, self.operate, lambda: (self.charge(), 1 / 0))
        self.assertEqual(self.charges(), 0)
        self.assertEqual(self.operate(self.charge)[0], 200)

    def test_each_response_has_the_meaning_that_the_coordinator_gives_it(self):
        for number, case in enumerate(RESPONSES["cases"]):
            meaning = RESPONSES["meanings"][case["meaning"]]
            response = case["status"], case["body"]
            action = "action", f"s{number}", "r1", case["refusals"]

            before = self.charges()
            self.assertEqual(self.operate(lambda: self.charge(*response), *action), response)
            self.assertEqual(self.charges() - before, meaning["keeps_changes"], case)
            self.assertEqual(self.operate(self.charge, *action), response if meaning["is_saved"] else (200, EXACT), case)

    def test_a_compensation_undoes_only_what_was_kept(self):
        for number, case in enumerate(RESPONSES["cases"]):
            action = "action", f"s{number}", "r1", case["refusals"]
            self.operate(lambda: self.charge(case["status"], case["body"]), *action)

            before = self.charges()
            self.operate(lambda: self.charge(409), "compensation", f"s{number}")
            for _ in range(2):
                self.assertEqual(self.operate(self.charge, "compensation", f"s{number}")[0], 200)
            self.assertEqual(self.charges() - before, RESPONSES["meanings"][case["meaning"]]["keeps_changes"], case)
            self.assertGreaterEqual(self.operate(self.fail, *action)[0], 400, case)

    def test_an_effect_can_be_asynchronous(self):
        async def charge():
            await asyncio.sleep(0)
            return self.charge()

        for _ in range(2):
            self.assertEqual(asyncio.run(once_async(self.db, "qmark", headers(), charge)), (200, EXACT))
        self.assertEqual(self.charges(), 1)


class OnceWithAutocommit(Once):
    ISOLATION_LEVEL = None


class FakeNode(BaseHTTPRequestHandler):
    """Gives the responses of its server in turn, and then repeats the last one."""

    protocol_version, wbufsize = "HTTP/1.1", -1

    def respond(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.server.requests.append((self.path, self.headers["authorization"]))
        response = self.server.responses[:len(self.server.requests)][-1]
        if response in (STALLS, DIES):
            self.close_connection = True
            return response == STALLS and self.rfile.read(1)
        text = json.dumps(response[1]).encode()
        self.send_response(response[0])
        self.send_header("transfer-encoding", "chunked")
        self.end_headers()
        self.wfile.write(b"".join(b"%x\r\n%s\r\n" % (len(part), part) for part in (text[:1], text[1:], b"")))

    do_GET = do_PUT = do_POST = respond

    def log_message(self, *arguments):
        pass


STALLS, DIES, DOWN = "stalls", "dies", "127.0.0.1:1"
OK, EXPIRED = (200, {"id": "s", "status": "running"}), (401, {"code": "unauthenticated", "detail": "expired"})
UNAVAILABLE, UNKNOWN = (503, {"code": "unavailable", "detail": "no leader"}), (504, {"code": "outcome_unknown"})


class Waiting:
    """An `AsyncClient` that looks like a `Client`, so that both pass the same tests."""

    def __init__(self, *arguments, **options):
        self.client, self.loop = AsyncClient(*arguments, **options), asyncio.new_event_loop()

    def __getattr__(self, name):
        return lambda *values, **named: self.loop.run_until_complete(getattr(self.client, name)(*values, **named))

    def close(self):
        self.loop.run_until_complete(self.client.close())
        self.loop.close()


class Failures(unittest.TestCase):
    CLIENT = Client

    def node(self, *responses, tls=None):
        node = ThreadingHTTPServer(("127.0.0.1", 0), FakeNode)
        node.responses, node.requests, node.address = responses, [], f"127.0.0.1:{node.server_port}"
        node.socket = tls.wrap_socket(node.socket, server_side=True) if tls else node.socket
        threading.Thread(target=node.serve_forever, args=[0.005], daemon=True).start()
        self.addCleanup(node.server_close)
        self.addCleanup(node.shutdown)
        return node

    def client(self, *nodes, **options):
        client = self.CLIENT(",".join(getattr(node, "address", node) for node in nodes), **options)
        self.addCleanup(client.close)
        return client

    def failure(self, call, *arguments):
        with self.assertRaises(QuorateError) as raised:
            call(*arguments)
        return raised.exception

    def test_a_write_that_did_nothing_goes_to_the_next_node(self):
        cut_off, good = self.node(UNAVAILABLE), self.node(UNAVAILABLE, OK)
        client = self.client(DOWN, cut_off, good)
        for _ in range(2):
            client.put("redis", "k", "v")
        self.assertEqual((len(cut_off.requests), len(good.requests)), (2, 3))

    def test_a_write_with_an_unknown_outcome_is_not_repeated(self):
        for response in DIES, UNKNOWN, (503, {"code": "interrupted"}), (503, {"code": 14, "message": "timed out"}):
            bad, good = self.node(response), self.node(OK)
            client = self.client(bad, good)
            self.assertTrue(self.failure(client.put, "redis", "k", "v").may_be_done)
            self.assertEqual(good.requests, [])
            client.put("redis", "k", "v")
            self.assertEqual(len(bad.requests), 1)

    def test_a_start_is_repeated_with_the_same_id(self):
        nodes = [self.node(response) for response in (STALLS, DIES, UNKNOWN, OK)]
        self.client(*nodes, timeout=0.2).start_saga("order")
        self.assertEqual(len({request for node in nodes for request in node.requests}), 1)
        self.assertRegex(nodes[-1].requests[0][0], r"^/v1/sagas/order\?id=[-\w]{36}$")

    def test_attempts_end(self):
        node = self.node(UNKNOWN, UNAVAILABLE)
        error = self.failure(self.client(node, retry_for=0.2).start_saga, "order")
        self.assertTrue(error.may_be_done and error.saga_id in node.requests[0][0])
        self.assertFalse(self.failure(self.client(DOWN, retry_for=0).put, "redis", "k", "v").may_be_done)

    def test_an_expired_token_is_replaced(self):
        node = self.node((200, {"token": "a"}), OK, EXPIRED, (200, {"token": "b"}), OK)
        client = self.client(self.node(DIES), node, user="ann", password="secret")
        for _ in range(2):
            client.put("redis", "k", "v")
        self.assertEqual([token for _, token in node.requests], [None, "a", "a", None, "b"])
        node = self.node(*[(200, {"token": "a"}), EXPIRED] * 9)
        self.assertEqual(self.failure(self.client(node, user="ann", password="secret").get_saga, "s").status, 401)
        self.assertEqual(len(node.requests), 6)

    def test_a_password_works_before_access_control_is_enabled(self):
        node = self.node((400, {"code": 9, "message": "etcdserver: authentication is not enabled"}), OK)
        self.client(node, user="ann", password="secret").put("redis", "k", "v")

    def test_a_lease_is_renewed_in_the_background(self):
        node = self.node((200, {"ID": "1", "key": "", "kvs": [{"create_revision": "7"}], "result": {"TTL": "1"}}))

        async def outlasts_its_ttl(lock):
            await asyncio.sleep(0.2)
            deadline = time.monotonic() + 30
            while not lock.is_held:
                self.assertLess(time.monotonic(), deadline)
                await asyncio.sleep(0.01)

        async def hold():
            async with AsyncClient(node.address) as client, client.lock("a", ttl=0.2) as lock:
                await outlasts_its_ttl(lock)

        if self.CLIENT is Waiting:
            return asyncio.run(hold())
        with self.client(node).lock("a", ttl=0.2) as lock:
            asyncio.run(outlasts_its_ttl(lock))

    def test_both_sides_check_certificates(self):
        with tempfile.TemporaryDirectory() as directory:
            cert, key = f"{directory}/cert.pem", f"{directory}/key.pem"
            command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ann -addext"
            arguments = ["subjectAltName=IP:127.0.0.1", "-out", cert, "-keyout", key]
            subprocess.run(command.split() + arguments, check=True, capture_output=True)
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(cert, key)
            tls.load_verify_locations(cert)
            tls.verify_mode = ssl.CERT_REQUIRED
            node = self.node(OK, tls=tls)
            self.assertEqual(self.client(node, cacert=cert, cert=cert, key=key).get_saga("s"), OK[1])
            self.failure(self.client(node, cacert=cert, retry_for=0).get_saga, "s")
            self.assertEqual(self.failure(self.client(node, cert=cert, key=key).get_saga, "s").code, "untrusted_certificate")
            self.assertRaises(ValueError, self.CLIENT, f"http://{node.address}", cacert=cert)


class AsyncFailures(Failures):
    CLIENT = Waiting


class Cluster(unittest.TestCase):
    def setUp(self):
        self.client = Client.from_env()
        self.addCleanup(self.client.close)
        self.name = os.urandom(8).hex()
        self.key = f"shop/{self.name}"

    def test_a_saga_is_started_signaled_and_read(self):
        client, id = self.client, self.name
        self.assertEqual(client.define_saga("approval", APPROVAL), 1)
        for _ in range(2):
            self.assertEqual(client.start_saga("approval", EXACT, id=id)["status"], "running")
        client.signal_saga(id, "approve", EXACT)
        saga = client.start_saga("approval", EXACT, id=id, wait=30)
        self.assertEqual((saga["status"], saga["input"], saga["steps"][0]["result"]), ("completed", EXACT, EXACT))
        self.assertEqual([saga["id"] for saga in client.list_sagas(search=id, needs_operator=False)["sagas"]], [id])
        self.assertIsNone(client.get_saga(id + "-other"))
        with self.assertRaises(QuorateError) as raised:
            client.start_saga("approval", {}, id=id)
        self.assertEqual((raised.exception.code, raised.exception.may_be_done), ("key_reused", False))

    def test_a_signal_can_refuse(self):
        self.client.define_saga("approval", APPROVAL)
        id = self.client.start_saga("approval")["id"]
        self.client.signal_saga(id, "approve", refused="a & b + c")
        saga = self.client.get_saga(id, wait=30)
        self.assertEqual(saga["status"], "compensated")
        self.assertIn("a & b + c", saga["reason"])

    def test_a_request_is_carried_out_once(self):
        effects = []

        def charge(is_recovering):
            effects.append(is_recovering)
            again = self.client.idempotent("shop", self.name, "charge-30", self.fail)
            self.assertEqual(again[0], 409, "the first attempt is still running")
            return 201, EXACT

        for _ in range(2):
            self.assertEqual(self.client.idempotent("shop", self.name, "charge-30", charge), (201, EXACT))
        self.assertEqual(self.client.idempotent("shop", self.name, "charge-90", charge)[0], 422)
        self.assertEqual(self.client.idempotent("shop", "a\r\nb: c", "charge-90", charge)[0], 400)
        self.assertEqual(effects, [False])

    def test_a_temporary_failure_is_not_saved(self):
        for status in TEMPORARY:
            request = "shop", f"{self.name}-{status}", "charge-30"
            self.assertEqual(self.client.idempotent(*request, lambda _: (status, {})), (status, {}))
            second = self.client.idempotent(*request, lambda is_recovering: (200, is_recovering))
            self.assertEqual(second, (200, status in (500, 502, 504)))

    def test_tokens_grow_from_holder_to_holder(self):
        tokens = []

        def work():
            with self.client.lock(self.key) as lock:
                self.assertTrue(lock.is_held)
                tokens.append(lock.token)

        threads = [threading.Thread(target=work) for _ in range(3)]
        [thread.start() for thread in threads]
        [thread.join() for thread in threads]
        self.assertEqual((len(tokens), tokens), (3, sorted(tokens)))

    def test_a_lost_lock_writes_nothing(self):
        with self.client.lock(self.key) as lock:
            lock.put(self.key, "41")
            with self.assertRaisesRegex(QuorateError, "^did not get the lock"):
                self.client.lock(self.key, timeout=0.1)
        self.assertRaises(LockLost, lock.put, self.key, "42")

    def test_a_session_moves_between_nodes(self):
        self.client.put("redis", self.key, b"\xff")
        with mock.patch.dict(os.environ, QUORATE_ENDPOINTS=ENDPOINTS.split(",")[-1]), Client.from_env() as other:
            other.session = self.client.session
            self.assertEqual(other.get("redis", self.key), b"\xff")
            self.assertIsNone(other.get("redis", self.key + "?"))
            self.assertRaises(QuorateError, other.get, "rediss", self.key)

    def test_a_session_remembers_that_a_key_is_missing(self):
        self.client.session = ""
        self.assertIsNone(self.client.get("redis", self.key + "?"))
        self.assertNotEqual(self.client.session, "")

    def test_tasks_share_a_client(self):
        effects = []

        async def charge(_):
            effects.append(1)
            return 201, "charged"

        async def work(client):
            async with client.lock(self.key) as lock:
                await lock.put(self.key, "1")
                return await client.idempotent("shop", self.name, "charge-30", charge)

        async def run():
            async with AsyncClient.from_env() as client:
                return await asyncio.gather(*(work(client) for _ in range(5)))

        self.assertEqual((asyncio.run(run()), effects), ([(201, "charged")] * 5, [1]))


if __name__ == "__main__":
    unittest.main()
