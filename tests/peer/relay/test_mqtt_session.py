"""Tests of the WebSocket that carries MQTT."""

import socket

import pytest

from peer.relay.mqtt_session import _MaskingWebSocket


@pytest.mark.parametrize(("request_opcode", "answer_opcode"), [(0x9, 0xA), (0x8, 0x8)])
@pytest.mark.parametrize("payload", [b"", b"\x03\xe8ok"])
def test_control_frames_are_masked(monkeypatch, request_opcode, answer_opcode, payload):
    monkeypatch.setattr(_MaskingWebSocket, "_do_handshake", lambda *_: None)
    client, server = socket.socketpair()
    with client, server:
        stream = _MaskingWebSocket(client, "broker", 443, True, "/mqtt", None)
        server.sendall(bytes([0x80 | request_opcode, len(payload)]) + payload)
        with pytest.raises(BlockingIOError):
            stream.recv(100)
        frame = server.recv(100)
    assert frame[:2] == bytes([0x80 | answer_opcode, 0x80 | len(payload)])
    key = frame[2:6]
    assert bytes(byte ^ key[k % 4] for k, byte in enumerate(frame[6:])) == payload
