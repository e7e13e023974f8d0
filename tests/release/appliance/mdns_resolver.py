"""Prints the IPv4 addresses of a name, asked for by multicast DNS: `ADDRESS_OF_ITS_OWN NAME`."""

import socket
import sys
import time

from zeroconf import DNSOutgoing, DNSQuestion, Zeroconf

own, name = sys.argv[1:]
QUERY, ADDRESS, INTERNET = 0, 1, 1

resolver = Zeroconf(interfaces=[own])
question = DNSOutgoing(QUERY)
question.add_question(DNSQuestion(f"{name}.", ADDRESS, INTERNET))
resolver.send(question)
deadline = time.monotonic() + 3
found = []
while not found and time.monotonic() < deadline:
    time.sleep(0.05)
    found = resolver.cache.get_all_by_details(f"{name}.", ADDRESS, INTERNET)
resolver.close()
print(*(socket.inet_ntoa(record.address) for record in found))
