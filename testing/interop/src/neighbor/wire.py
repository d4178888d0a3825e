"""Clients that can break the rules: they send half a request, or never read. Libraries do neither."""
import socket, struct

TIMEOUT_S = 10
DATA, HEADERS, RESET, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 3, 4, 6, 8
END, END_HEADERS, PADDED = 1, 4, 8
FRAME_BYTES = 16_000
TINY_FRAMES = 16


class ErrorReply(str):
    pass


class Connection:
    def __init__(self, port, timeout_s=TIMEOUT_S):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # A reset leaves no port in TIME_WAIT.
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.input = self.socket.makefile("rb")
        self.send = self.socket.sendall

    def read(self, count):
        data = self.input.read(count)
        if len(data) < count:
            raise ConnectionError("the node has closed the connection")
        return data

    def close(self):
        self.input.close()
        self.socket.close()


def command(arguments):
    arguments = [part if isinstance(part, bytes) else str(part).encode() for part in arguments]
    return b"*%d\r\n" % len(arguments) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in arguments)


class Redis(Connection):
    def __call__(self, *arguments):
        self.send(command(arguments))
        return self.reply()

    def reply(self):
        kind, line = self.read(1), self.input.readline()[:-2].decode(errors="replace")
        if kind in b"$=" and line != "-1":
            return self.read(int(line) + 2)[:-2].decode(errors="replace")
        if kind in b"*~>":
            return [self.reply() for _ in range(int(line))]
        if kind == b"%":
            return {self.reply(): self.reply() for _ in range(int(line))}
        return ErrorReply(line) if kind == b"-" else line

    def drain(self):
        """Discards the replies to everything that was sent. An unknown command marks their end."""
        self.send(b"end-mark\r\n")
        tail = b""
        while b"end-mark" not in tail:
            tail = tail[-8:] + self.read(1) + self.input.read1(1 << 20)[-200:]


def varint(number):
    number &= (1 << 64) - 1
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def literal(text):
    data = text.encode()
    return (bytes([len(data)]) if len(data) < 127 else b"\x7f" + varint(len(data) - 127)) + data


def frame(kind, flags, stream, data=b""):
    return len(data).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + data


def padded_frame(kind, flags, stream, data):
    return frame(kind, flags | PADDED, stream, b"\xff" + data + bytes(255))


def preface(takes_responses):
    """`takes_responses` false: the window for responses is 0, so the node must keep them."""
    settings = frame(SETTINGS, 0, 0, struct.pack(">HI", 4, takes_responses << 30))
    return b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + settings + frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30))


def header_block(method, path, headers):
    fields = {":method": method, ":scheme": "http", ":path": path, ":authority": "localhost", **headers}
    return b"".join(b"\0" + literal(name) + literal(value) for name, value in fields.items())


class Http2(Connection):
    """With `is_padded`, the frames have the most padding, and the first ones of a body have one byte of data each."""

    def __init__(self, port, timeout_s, takes_responses, is_padded=False):
        super().__init__(port, timeout_s)
        self.stream, self.window, self.open, self.is_padded = -1, 65535, set(), is_padded
        self.send(preface(takes_responses))
        self.ping()

    def request(self, method, path, headers, body, ends):
        self.stream += 2
        self.open.add(self.stream)
        make, tiny = (padded_frame, min(len(body), TINY_FRAMES)) if self.is_padded else (frame, 0)
        parts = [body[at:at + 1] for at in range(tiny)] + [body[at:at + FRAME_BYTES] for at in range(tiny, len(body), FRAME_BYTES)]
        data = [make(DATA, END if ends and number == len(parts) else 0, self.stream, part) for number, part in enumerate(parts, 1)]
        # Padding counts for flow control.
        flow_bytes = sum(len(one) - 9 for one in data)
        while self.window < flow_bytes:
            self.receive()
        self.window -= flow_bytes
        flags = END_HEADERS | (END if ends and not body else 0)
        self.send(b"".join([make(HEADERS, flags, self.stream, header_block(method, path, headers)), *data]))

    def receive(self):
        header = self.read(9)
        kind, flags, stream = struct.unpack(">BBI", header[3:])
        data = self.read(int.from_bytes(header[:3], "big"))
        if kind == SETTINGS and not flags:
            self.send(frame(SETTINGS, 1, 0))
        elif kind == WINDOW_UPDATE and stream == 0:
            self.window += int.from_bytes(data, "big")
        elif kind == RESET or kind in (DATA, HEADERS) and flags & END:
            self.open.discard(stream)
        return kind

    def ping(self):
        """Returns when the node has read everything that was sent."""
        self.send(frame(PING, 0, 0, bytes(8)))
        while self.receive() != PING:
            pass

    def drain(self):
        while self.open:
            self.receive()
