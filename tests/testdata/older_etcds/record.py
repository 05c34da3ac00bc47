#!/usr/bin/env python3
"""Records data directories of one etcd release, with that etcd's answers, as RELEASE.tar.gz.

Usage: record.py DIRECTORY_WITH_BINARIES. Needs the ports 24801 to 24805 and 24811 to 24819.
README.md describes the situations.
"""

import base64
import gzip
import io
import json
import pathlib
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.parse
import urllib.request

BIN = pathlib.Path(sys.argv[1])
VERSION = subprocess.check_output([BIN / "etcd", "--version"], text=True).split()[2]
RELEASE = VERSION.rsplit(".", 1)[0]
HAS_V2 = RELEASE in ("3.4", "3.5")
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
work, running, files = pathlib.Path(tempfile.mkdtemp()), {}, {}


def client(n):
    return f"http://127.0.0.1:2480{n}"


def peer(n):
    return f"http://127.0.0.1:2481{n}"


def cluster(*members):
    return ",".join(f"m{n}={peer(n)}" for n in members)


def b64(text):
    return base64.b64encode(text.encode()).decode()


def start(n, members, *flags):
    running[n] = subprocess.Popen(
        [
            BIN / "etcd",
            f"--name=m{n}",
            f"--data-dir=m{n}",
            "--bcrypt-cost=4",
            f"--initial-cluster={cluster(*members)}",
            "--strict-reconfig-check=false",
            f"--listen-client-urls={client(n)}",
            f"--advertise-client-urls={client(n)}",
            f"--listen-peer-urls={peer(n)}",
            f"--initial-advertise-peer-urls={peer(n)}",
            *(["--enable-v2"] if HAS_V2 else []),
            *flags,
        ],
        cwd=work,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )


def stop(how, *members):
    for n in members:
        running[n].send_signal(how)
    for n in members:
        running.pop(n).wait()


def run(n, line, user=None, stdin=""):
    login = [f"--user={user}"] if user else []
    return subprocess.run(
        [BIN / "etcdctl", f"--endpoints={client(n)}", *login, *line.split()],
        cwd=work,
        input=stdin,
        text=True,
        capture_output=True,
        check=False,
    )


def ctl(n, line, user=None, stdin=""):
    done = run(n, line, user, stdin)
    assert done.returncode == 0, (line, done.stderr)
    return done.stdout


def refused(n, line, user=None):
    assert run(n, line, user).returncode != 0, line


def until(condition, seconds=60):
    end = time.time() + seconds
    while not condition():
        assert time.time() < end
        time.sleep(0.3)


def ready(n, user=None):
    until(lambda: run(n, "get x", user).returncode == 0)


def grant(n, user=None):
    return ctl(n, "lease grant 3600", user).split()[1]


def post(n, path, body, token=None):
    headers = {"Authorization": token} if token else {}
    request = urllib.request.Request(f"{client(n)}/v3/{path}", json.dumps(body).encode(), headers)
    return json.load(HTTP.open(request))


def v2(method, path, **form):
    if HAS_V2:
        body = urllib.parse.urlencode(form).encode()
        HTTP.open(urllib.request.Request(f"{client(1)}/v2/keys/{path}", body, method=method))


def ask(n, situation, user=None):
    """Notes what etcd answers, for the test to ask again."""
    token = user and post(n, "auth/authenticate", dict(zip(("name", "password"), user.split(":"))))
    calls = []

    def call(path, **body):
        calls.append(
            {"path": path, "body": body, "reply": post(n, path, body, token and token["token"])}
        )
        return calls[-1]["reply"]

    call("kv/range", key=b64("\0"), range_end=b64("\0"))
    for lease in call("lease/leases").get("leases", []):
        call("lease/timetolive", ID=lease["ID"], keys=True)
    for name in call("auth/user/list").get("users", []):
        call("auth/user/get", name=name)
    for name in call("auth/role/list").get("roles", []):
        call("auth/role/get", role=name)
    call("maintenance/alarm")
    hashed = json.loads(ctl(n, "endpoint hashkv -w json", user))[0]["HashKV"]
    files[f"{situation}/answers.json"] = json.dumps(
        {"user": user, "calls": calls, "hash": hashed["hash"]}, indent=1
    ).encode()


def keep(situation, *members):
    """Keeps directories, without the space that etcd preallocates."""
    for n in members:
        for path in sorted((work / f"m{n}").glob("member/*/*")):
            if path.suffix != ".tmp":
                content = path.read_bytes()
                if path.suffix == ".wal":
                    content = content[: 1 << 20].rstrip(b"\0") + bytes(1024)
                if path.name == "db":  # Each of the two meta pages counts the pages in use.
                    pages = max(int.from_bytes(content[at : at + 8], "little") for at in (56, 4152))
                    content = content[: pages * 4096]
                files[f"{situation}/{path.relative_to(work)}"] = content


def clear():
    for path in work.glob("m?"):
        shutil.rmtree(path)


def fill():
    """Every kind of request, refused ones too. Leaves authentication on."""
    v2("PUT", "network/config", value="10.1.0.0/16")
    v2("PUT", "gone/early", value="v")
    for key in ["a", "b", "c", "d/1", "d/2", "a"]:
        ctl(1, f"put {key} {key}-value")
    ctl(1, "del d/ --prefix")
    ctl(1, "compaction 5")
    ctl(1, "txn", stdin='value("a") = "a-value"\n\nput t won\ndel b\n\nput t lost\n\n')
    kept, revoked = grant(1), grant(1)
    ctl(1, f"put leased v --lease={kept}")
    ctl(1, f"put revoked v --lease={revoked}")
    ctl(1, f"lease revoke {revoked}")
    refused(1, "put never v --lease=1")
    post(1, "maintenance/alarm", {"action": "ACTIVATE", "memberID": "7", "alarm": "NOSPACE"})
    refused(1, "put never v")
    ctl(1, "alarm disarm")
    for name in ("root", "app", "gone"):
        ctl(1, f"user add {name}:old")
        ctl(1, f"role add {name}")
        ctl(1, f"user grant-role {name} {name}")
    ctl(1, "user add certified --no-password")
    ctl(1, "role grant-permission app readwrite app/ --prefix")
    ctl(1, "role grant-permission app read a")
    ctl(1, "role revoke-permission app a")
    ctl(1, "user revoke-role gone gone")
    ctl(1, "user delete gone")
    ctl(1, "role delete gone")
    ctl(1, "user passwd root --interactive=false", stdin="secret\n")
    ctl(1, "auth enable")
    ctl(1, "auth disable", ROOT)
    ctl(1, "auth enable")
    ctl(1, "put app/allowed v", "app:old")
    refused(1, "put never v", "app:old")
    # After the last put, where etcd 3.4 does not move its consistent index.
    grant(1, "app:old")
    ctl(1, f"lease revoke {grant(1, ROOT)}", ROOT)
    refused(1, "user add app:again", ROOT)
    ctl(1, "compaction 9 --physical", ROOT)


def stopped_and_restored():
    start(1, [1], "--snapshot-count=20")
    ready(1)
    fill()
    ask(1, "stopped", ROOT)
    ctl(1, "snapshot save saved.db", ROOT)
    stop(signal.SIGTERM, 1)
    # These reach no Raft snapshot.
    start(1, [1])
    ready(1, ROOT)
    v2("PUT", "late/%1B%5B2J", value="v")
    v2("DELETE", "gone?recursive=true")
    stop(signal.SIGTERM, 1)
    keep("stopped", 1)
    tool = BIN / ("etcdctl" if RELEASE == "3.4" else "etcdutl")
    subprocess.run(
        [
            tool,
            "snapshot",
            "restore",
            "saved.db",
            "--data-dir=m2",
            "--name=m2",
            f"--initial-cluster={cluster(2)}",
            f"--initial-advertise-peer-urls={peer(2)}",
        ],
        cwd=work,
        check=True,
        capture_output=True,
    )
    keep("unserved", 2)
    start(2, [2])
    ready(2, ROOT)
    ask(2, "unserved", ROOT)
    ctl(2, "put after restore", ROOT)
    ask(2, "restored", ROOT)
    stop(signal.SIGTERM, 2)
    keep("restored", 2)


def in_the_log_alone(situation, requests, *flags):
    """Kills m1 after `requests`, and gives it the database from before them."""
    stop(signal.SIGTERM, 1)
    database = work / "m1/member/snap/db"
    early = database.read_bytes()
    start(1, [1], *flags)
    ready(1)
    requests()
    stop(signal.SIGKILL, 1)
    database.write_bytes(early)
    keep(situation, 1)


def killed():
    def requests():
        if RELEASE == "3.6":
            ctl(1, "downgrade enable 3.5")
            run(1, "downgrade cancel")
        fill()
        ask(1, "killed", ROOT)

    start(1, [1])
    ready(1)
    ctl(1, "put early v")
    in_the_log_alone("killed", requests)


def renewed():
    """Takes five minutes, etcd's interval between lease checkpoints."""
    flag = "--feature-gates=LeaseCheckpoint=true"
    start(1, [1], flag)
    ready(1)
    lease = grant(1)
    time.sleep(310)

    def requests():
        ctl(1, f"lease keep-alive --once {lease}")
        ask(1, "renewed")

    in_the_log_alone("renewed", requests, flag)


def void():
    start(1, [1])
    ready(1)
    ctl(1, "put k v")
    for name in ("root", "app"):
        ctl(1, f"user add {name}:secret")
        ctl(1, f"role add {name}")
        ctl(1, f"user grant-role {name} {name}")
    post(1, "auth/role/grant", {"name": "app", "perm": {"range_end": b64("\0")}})
    ctl(1, "auth enable")
    refused(1, "get k", "app:secret")
    stop(signal.SIGTERM, 1)
    keep("void", 1)


def late(n, prefix):
    for i in range(5):
        until(lambda i=i: run(n, f"put {prefix}/{i} v").returncode == 0)


def learners():
    start(1, [1])
    ready(1)
    ctl(1, f"put leased v --lease={grant(1)}")
    ctl(1, "user add app:old")
    for n in (2, 3):
        added = ctl(1, f"member add m{n} --learner --peer-urls={peer(n)}").split()[1]
        # etcd logs both changes, and rejects them when it applies them.
        refused(1, f"member add m9 --learner --peer-urls={peer(n + 1)}")
        refused(1, f"member add m9 --peer-urls={peer(1)}")
        start(n, range(1, n + 1), "--initial-cluster-state=existing")
        until(lambda added=added: run(1, f"member promote {added}").returncode == 0)
        ready(n)
    stop(signal.SIGTERM, 1)
    late(2, "late")
    ask(2, "learners")
    stop(signal.SIGKILL, 2, 3)
    keep("learners", 1, 2, 3)


def removed_and_forced():
    often = "--snapshot-count=10"
    for n in (1, 2, 3):
        start(n, [1, 2, 3], often)
    ready(1)
    ctl(1, f"put leased v --lease={grant(1)}")
    ctl(1, "user add app:old")
    late(1, "early")
    ctl(1, f"member add m4 --peer-urls={peer(4)}")
    start(4, [1, 2, 3, 4], often, "--initial-cluster-state=existing")
    ready(4)
    first = post(1, "maintenance/status", {})["header"]["member_id"]
    stop(signal.SIGTERM, 1)
    ready(2)
    ctl(2, f"member remove {int(first):x}")
    late(2, "late")
    ask(2, "removed")
    stop(signal.SIGKILL, 2, 3, 4)
    keep("removed", 1, 2, 3, 4)
    # m2 goes on alone, and so do m3 and m4 together.
    start(2, [2], "--force-new-cluster")
    late(2, "alone")
    ask(2, "forced")
    stop(signal.SIGTERM, 2)
    for n in (3, 4):
        start(n, [n])
    late(3, "together")
    stop(signal.SIGKILL, 3, 4)
    keep("forced", 2, 3, 4)


ROOT = "root:secret"
try:
    situations = [stopped_and_restored, killed, learners, removed_and_forced]
    for situation in situations + {"3.4": [void], "3.6": [renewed]}.get(RELEASE, []):
        situation()
        clear()
finally:
    stop(signal.SIGKILL, *running)
    shutil.rmtree(work)
archive = io.BytesIO()
with tarfile.open(fileobj=archive, mode="w", format=tarfile.USTAR_FORMAT) as tar:
    for name, content in sorted(files.items()):
        entry = tarfile.TarInfo(name)
        entry.size = len(content)
        tar.addfile(entry, io.BytesIO(content))
target = pathlib.Path(__file__).with_name(f"{RELEASE}.tar.gz")
target.write_bytes(gzip.compress(archive.getvalue(), mtime=0))
