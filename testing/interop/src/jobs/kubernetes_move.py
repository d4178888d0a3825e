"""Kubernetes moves in from an etcd with TLS, while its controllers run. Then a deleted namespace is brought back."""

import json
from pathlib import Path

from imports import Import, start_etcd
from launcher import free_port, moment
from nodes import Cluster, run, until

RECIPE = "--missing --prefix /registry/ --exclude /registry/leases/"
TLS = ["cert.pem", "cert.pem", "key.pem"]
# The controllers must not give up their leadership while the API server restarts.
PATIENCE = ["--leader-elect-lease-duration=120s", "--leader-elect-renew-deadline=100s"]


def flags(names, values):
    return [f"--{name}={value}" for name, value in zip(names.split(), values)]


def write_credentials(port):
    """One certificate is its own CA, and serves both sides."""
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=etcd -keyout key.pem -out cert.pem"
    run("openssl", *request.split(), "-config", "/dev/null", "-addext", "subjectAltName=IP:127.0.0.1")
    Path("tokens").write_text("token,admin,admin,system:masters\n")
    config = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "users": [{"name": "u", "user": {"token": "token"}}],
        "clusters": [{"name": "c", "cluster": {"server": f"https://127.0.0.1:{port}", "insecure-skip-tls-verify": True}}],
    }
    Path("kubeconfig").write_text(json.dumps(config))


class Kubernetes:
    def __init__(self, cluster):
        self.cluster, self.port = cluster, free_port()
        write_credentials(self.port)

    def kubectl(self, line):
        return run("kubectl", "--kubeconfig=kubeconfig", *line.split())

    def start_api(self, *storage):
        network = flags("secure-port bind-address advertise-address", [self.port, "127.0.0.1", "192.0.2.1"])
        accounts = ["issuer=https://example.com", "signing-key-file=key.pem", "key-file=cert.pem"]
        rest = ["--cert-dir=api", "--token-auth-file=tokens", *(f"--service-account-{flag}" for flag in accounts)]
        api = self.cluster.spawn("kube-apiserver", "kube-apiserver", *storage, *network, *rest)
        until(lambda: self.kubectl("get --raw /readyz"))
        return api

    def scale(self, pods):
        """Only running controllers create the pods."""

        def check():
            assert len(self.kubectl("get pods -n shop -o name").split()) == pods

        self.kubectl(f"scale deployment web -n shop --replicas {pods}")
        until(check)

    def objects(self, field):
        listed = json.loads(self.kubectl("get pods,replicasets,deployments,secrets,configmaps -n shop -o json"))["items"]
        return {(each["kind"], each["metadata"]["name"]): (each["metadata"][field], each.get("data")) for each in listed}


def move_in(cluster, kubernetes, api, source):
    tls = flags("source-cacert source-cert source-key", TLS)
    following = Import(cluster, f"etcds://{source}", *tls, "--to", cluster.nodes[0].endpoint)
    kubernetes.kubectl("create secret generic late -n shop --from-literal=word=hello")
    before = kubernetes.objects("resourceVersion")
    api.kill()
    api.wait()
    print(f"The import has ended {following.finish():.1f} s after the API server.")
    kubernetes.start_api("--etcd-servers=" + ",".join(f"http://{node.endpoint}" for node in cluster.nodes))
    assert kubernetes.objects("resourceVersion") == before
    kubernetes.scale(5)


def undo_deletion(cluster, kubernetes):
    cluster.run("backup", "enable", Path("kubernetes-backup").resolve())
    before = kubernetes.objects("uid")
    at = moment()
    kubernetes.kubectl("delete namespace shop --timeout 100s")
    assert not kubernetes.objects("uid")
    report = json.loads(cluster.run(*f"backup restore default --at {at} --in-place --yes --json {RECIPE}".split()))
    # These objects, their namespace, and its service account.
    assert report["changes"]["created"] == len(before) + 2, report
    kubernetes.scale(6)
    after = kubernetes.objects("uid")
    # A controller that sees its object before the dependent ones creates more of them, and then deletes the surplus.
    replaced = {kind for (kind, name), content in before.items() if after.get((kind, name)) != content}
    assert replaced <= {"Pod"}, replaced


def trial(quorate):
    with Cluster(quorate, "--election-timeout", "1000", name="kubernetes") as cluster:
        cluster.start("")
        kubernetes = Kubernetes(cluster)
        _, source = start_etcd(cluster, "https", "--client-cert-auth", *flags("trusted-ca-file cert-file key-file", TLS))
        api = kubernetes.start_api(f"--etcd-servers=https://{source}", *flags("etcd-cafile etcd-certfile etcd-keyfile", TLS))
        controllers = cluster.spawn("controllers", "kube-controller-manager", "--kubeconfig=kubeconfig", "--secure-port=0", *PATIENCE)
        kubernetes.kubectl("create namespace shop")
        kubernetes.kubectl("create deployment web -n shop --image web")
        kubernetes.scale(3)
        move_in(cluster, kubernetes, api, source)
        undo_deletion(cluster, kubernetes)
        assert controllers.poll() is None
        print("The same controllers work after the move, and after the undo.")
