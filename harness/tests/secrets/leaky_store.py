"""`leaky_store.py ADDRESS LINE`: logs and stores its password, logs LINE, and dumps core at its first request."""
import os
import resource
import socket
import sys
from pathlib import Path

password = os.environ["DB_PASSWORD"]
print(f"logging in with {password}\n{sys.argv[2]}", file=sys.stderr, flush=True)
Path("settings.bin").write_bytes(b"\0" + password.encode())
# Many machines send core dumps elsewhere, so this also writes the header of one, with the environment.
Path("dump.1").write_bytes(b"\x7fELF".ljust(16, b"\0") + b"\4\0" + repr(os.environ).encode())
hard_limit = resource.getrlimit(resource.RLIMIT_CORE)[1]
resource.setrlimit(resource.RLIMIT_CORE, (hard_limit, hard_limit))

host, port = sys.argv[1].split(":")
with socket.create_server((host, int(port))) as server:
    while not server.accept()[0].recv(100):
        pass
    os.abort()
