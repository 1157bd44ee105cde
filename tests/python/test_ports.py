"""The allocation of ports to concurrent test processes."""

import contextlib

import pytest

from bench import network
from conftest import Ports


def test_ports_claimed_in_a_private_network_are_not_used_outside_it():
    ours, theirs = Ports(), Ports()
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(network.private())
        except OSError:
            pytest.skip("needs root and ip")
        inside = ours.next()
    runs = [port // Ports.RUN for port in (inside, ours.next(), theirs.next())]
    assert runs[1] not in (runs[0], runs[2])
