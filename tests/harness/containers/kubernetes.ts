/**
 * A real Kubernetes cluster of one Node in a sandbox: etcd, the API server, the controllers, the
 * scheduler, containerd, the kubelet and kube-proxy. It has local volumes, and no cluster DNS or
 * metrics-server.
 */
import { generateKeyPairSync } from "node:crypto";
import type { Json } from "../kube_apiserver.ts";
import { waitFor } from "../wait.ts";
import { paths } from "./programs.ts";
import type { Sandbox } from "./sandbox.ts";

/** The only IP version of a cluster. */
export type IpFamily = "IPv4" | "IPv6";

/** The name of the Node, which is the sandbox's host name. */
export const nodeName = "sandbox";
/** The Node's zone. */
export const zone = "zone-a";

const ranges = {
  IPv4: { pods: "10.244.0.0/24", services: "10.96.0.0/16" },
  IPv6: { pods: "fd00:244::/64", services: "fd00:96::/112" },
} as const;
const kubeconfig = "--kubeconfig=.kube/config";
const adminToken = "admin-token";
/** A deleted claim does not free its volume, so there are spare ones. */
const volumeCount = 8;
/** A rollout replaces several pods, one after the other. */
const podsTimeoutMs = 300_000;

const kubeletConfig = {
  apiVersion: "kubelet.config.k8s.io/v1beta1",
  kind: "KubeletConfiguration",
  featureGates: { KubeletInUserNamespace: true },
  cgroupsPerQOS: false,
  enforceNodeAllocatable: [],
  failSwapOn: false,
  oomScoreAdj: 0,
  // The machine's disk may be nearly full, and an image that was collected cannot be pulled again.
  imageGCHighThresholdPercent: 100,
  evictionHard: { "memory.available": "100Mi" },
  authentication: { anonymous: { enabled: true }, webhook: { enabled: false } },
  authorization: { mode: "AlwaysAllow" },
};

const containerdConfig = `version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "docker.io/library/pause:1"
  restrict_oom_score_adj = true
  disable_apparmor = true
  disable_hugetlb_controller = true
  cni.bin_dir = "${paths.cniPlugins}"
`;

/** What a test needs to know of a pod. */
export interface Pod {
  readonly name: string;
  readonly uid: string;
  readonly ip: string;
  /** False from the moment at which it is deleted. */
  readonly isReady: boolean;
  readonly object: Json;
}

/** The cluster. It ends with its sandbox, in which `kubectl` is its administrator. */
export class KubeCluster {
  readonly sandbox: Sandbox;
  readonly #family: IpFamily;
  readonly #address: string;
  #apiServerPid = 0;

  private constructor(sandbox: Sandbox, family: IpFamily) {
    this.sandbox = sandbox;
    this.#family = family;
    this.#address = family === "IPv4" ? sandbox.ipv4 : sandbox.ipv6;
  }

  /**
   * Starts one whose default namespace enforces the `restricted` pod security standard.
   * @param sandbox must have its own users.
   * @param images an archive of `docker save`, which includes `pause:1`.
   */
  static async start(sandbox: Sandbox, images: string, family: IpFamily): Promise<KubeCluster> {
    const cluster = new KubeCluster(sandbox, family);
    await Promise.all([cluster.#startControlPlane(), cluster.#startRuntime(images)]);
    await cluster.#startNode();
    await cluster.#createVolumes();
    await sandbox.run(
      "kubectl label namespace default pod-security.kubernetes.io/enforce=restricted",
    );
    return cluster;
  }

  /** Returns an object or a list, as `kubectl get` names it. */
  async get(what: string): Promise<Json> {
    return JSON.parse(await this.sandbox.run(`kubectl get ${what} --output=json`));
  }

  /** The pods whose names start with `prefix`, sorted by name. */
  async pods(prefix = ""): Promise<Pod[]> {
    const { items } = await this.get("pods");
    return items.map(podOf).filter((it: Pod) => it.name.startsWith(prefix));
  }

  /** Waits until `accept` is true of the pods with such names, and returns them. */
  async until(what: string, prefix: string, accept: (pods: Pod[]) => boolean): Promise<Pod[]> {
    let pods: Pod[] = [];
    const read = async () => {
      pods = await this.pods(prefix);
      return pods.map(({ name, isReady }) => ({ name, isReady }));
    };
    await waitFor(what, read, () => accept(pods), { timeoutMs: podsTimeoutMs, intervalMs: 1000 });
    return pods;
  }

  /**
   * Waits until exactly this many pods with such names exist, all ready, and returns them.
   * @param gone pods that must no longer be among them.
   */
  untilReady(prefix: string, count: number, gone: readonly Pod[] = []): Promise<Pod[]> {
    const counts = (pod: Pod) => pod.isReady && !gone.some((it) => it.uid === pod.uid);
    const accept = (pods: Pod[]) => pods.length === count && pods.every(counts);
    return this.until(`${count} ready pods named ${prefix}*`, prefix, accept);
  }

  /** Kills a pod's container without the API server. */
  async killContainer(pod: Pod): Promise<void> {
    const id = pod.object.status.containerStatuses[0].containerID.replace("containerd://", "");
    await this.sandbox.run(`ctr --namespace=k8s.io tasks kill --signal=KILL ${id}`);
  }

  /** Kills the API server for good. */
  async stopApiServer(): Promise<void> {
    await this.sandbox.run(`kill -KILL ${this.#apiServerPid}`);
  }

  /** The pods, the latest warnings and the ends of the pods' logs, for a failure's message. */
  async report(): Promise<string> {
    const { stdout } = await this.sandbox.attempt(`set +e
      kubectl get pods --output=wide
      kubectl events --types=Warning | tail -n 15
      tail -n 25 /var/log/pods/*/*/*.log`);
    return stdout;
  }

  async #startControlPlane(): Promise<void> {
    const { sandbox } = this;
    const { privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
    await this.#write("accounts.key", String(privateKey.export({ type: "sec1", format: "pem" })));
    await this.#write("tokens.csv", `${adminToken},admin,1,system:masters\n`);
    await sandbox.startDaemon("etcd", ["--data-dir=/var/lib/etcd"]);
    this.#apiServerPid = await sandbox.startDaemon("kube-apiserver", [
      "--etcd-servers=http://127.0.0.1:2379",
      "--cert-dir=certs",
      "--bind-address=::",
      `--advertise-address=${this.#address}`,
      `--service-cluster-ip-range=${ranges[this.#family].services}`,
      "--service-account-issuer=https://kubernetes.default.svc",
      "--service-account-key-file=accounts.key",
      "--service-account-signing-key-file=accounts.key",
      "--token-auth-file=tokens.csv",
      "--authorization-mode=RBAC",
      "--kubelet-preferred-address-types=InternalIP",
    ]);
    await sandbox.run(`
      kubectl config set-cluster test --server=https://localhost:6443 \\
        --certificate-authority=certs/apiserver.crt
      kubectl config set-credentials admin --token=${adminToken}
      kubectl config set-context test --cluster=test --user=admin
      kubectl config use-context test`);
    await this.#untilSucceeds("kube-apiserver", "kubectl get --raw=/readyz");
    const alone = [kubeconfig, "--leader-elect=false", "--secure-port=0"];
    await sandbox.startDaemon("kube-scheduler", alone);
    await sandbox.startDaemon("kube-controller-manager", [
      ...alone,
      "--service-account-private-key-file=accounts.key",
      "--root-ca-file=certs/apiserver.crt",
    ]);
  }

  async #startRuntime(images: string): Promise<void> {
    const ipam = { type: "host-local", subnet: ranges[this.#family].pods };
    const bridge = { type: "bridge", isDefaultGateway: true, hairpinMode: true, ipam };
    const network = { cniVersion: "1.0.0", name: "pods", plugins: [bridge] };
    await this.#write("pods.conflist", JSON.stringify(network));
    await this.#write("containerd.toml", containerdConfig);
    await this.sandbox.run("install -D --target-directory=/etc/cni/net.d pods.conflist");
    await this.sandbox.startDaemon("containerd", ["--config=containerd.toml"]);
    await this.#untilSucceeds("containerd", "ctr version");
    await this.sandbox.run(`ctr --namespace=k8s.io images import ${images}`);
  }

  async #startNode(): Promise<void> {
    await this.#write("kubelet.json", JSON.stringify(kubeletConfig));
    await this.sandbox.startDaemon("kubelet", [
      kubeconfig,
      "--config=kubelet.json",
      `--node-ip=${this.#address}`,
      `--node-labels=topology.kubernetes.io/zone=${zone}`,
    ]);
    const isReady = `kubectl wait --for=condition=Ready node/${nodeName} --timeout=5s`;
    await this.#untilSucceeds("kubelet", isReady);
    await this.sandbox.startDaemon("kube-proxy", [
      kubeconfig,
      `--cluster-cidr=${ranges[this.#family].pods}`,
      // Zero leaves each of these settings of the kernel alone.
      "--oom-score-adj=0",
      "--conntrack-max-per-core=0",
      "--conntrack-tcp-timeout-established=0",
      "--conntrack-tcp-timeout-close-wait=0",
    ]);
  }

  /** The volumes belong to root until the kubelet applies a pod's `fsGroup`. */
  async #createVolumes(): Promise<void> {
    const anyNode = { matchExpressions: [{ key: "kubernetes.io/hostname", operator: "Exists" }] };
    const items = Array.from({ length: volumeCount }, (_, at) => ({
      apiVersion: "v1",
      kind: "PersistentVolume",
      metadata: { name: `volume-${at}` },
      spec: {
        capacity: { storage: "1Gi" },
        accessModes: ["ReadWriteOnce"],
        local: { path: `/var/lib/volumes/${at}` },
        nodeAffinity: { required: { nodeSelectorTerms: [anyNode] } },
      },
    }));
    await this.#write("volumes.json", JSON.stringify({ apiVersion: "v1", kind: "List", items }));
    await this.sandbox.run(`
      mkdir -p ${items.map((it) => it.spec.local.path).join(" ")}
      kubectl apply --filename=volumes.json`);
  }

  #write(name: string, text: string): Promise<void> {
    return Deno.writeTextFile(`${this.sandbox.home}/${name}`, text);
  }

  async #untilSucceeds(daemon: string, command: string): Promise<void> {
    const check = () => this.sandbox.run(`${command} || { tail /var/log/${daemon}.log; false; }`);
    await waitFor(`${daemon} to be ready`, check, () => true, { intervalMs: 500 });
  }
}

function podOf(object: Json): Pod {
  const { metadata: { name, uid, deletionTimestamp }, status: { podIP, conditions = [] } } = object;
  const isReady = deletionTimestamp === undefined &&
    conditions.some((it: Json) => it.type === "Ready" && it.status === "True");
  return { name, uid, ip: podIP, isReady, object };
}
