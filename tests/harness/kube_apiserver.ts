/**
 * A real kube-apiserver with its etcd, on loopback, with RBAC and the PodSecurity admission.
 *
 * No controller runs, so nothing creates default service accounts, pods or EndpointSlices, and a
 * deleted namespace never goes away. A start takes seconds of CPU time: share one server between
 * the tests of a file, with a namespace for each.
 */
import { generateKeyPairSync } from "node:crypto";
import type { ApiConfig } from "../../plugins/shared/kubernetes/config.ts";
import { sayMissing } from "../conformance/discovery.ts";
import { etcdMissing, EtcdServer } from "./etcd.ts";
import { clusterTest } from "./leaks.ts";
import { freePort } from "./ports.ts";
import { Child, type TempFolder, tempFolder } from "./processes.ts";
import { watched } from "./serf.ts";
import { waitFor } from "./wait.ts";

/** Why there can be no API server here; undefined if there can. */
export function kubeMissing(): string | undefined {
  const folders = Deno.env.get("PATH")!.split(":");
  for (const program of ["kube-apiserver", "kubectl"]) {
    if (folders.some((it) => exists(`${it}/${program}`))) continue;
    return `there is no \`${program}\`: install kubernetes-server and kubernetes-client of conda-forge`;
  }
  return etcdMissing();
}

function exists(path: string): boolean {
  try {
    return Deno.statSync(path).isFile;
  } catch {
    return false;
  }
}

/** Declares a test with steps that is skipped if something is `missing`, unless that is required. */
export function kubeTest(
  name: string,
  missing: string | undefined,
  body: (t: Deno.TestContext) => Promise<void>,
): void {
  if (missing === undefined) return clusterTest(name, body);
  sayMissing("Kubernetes", missing);
  const ignore = Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";
  Deno.test({ name, ignore, fn: () => Promise.reject(new Error(missing)) });
}

/** The address of the `kubernetes` Service, for which the server's certificate is valid too. */
const apiServiceIp = "10.96.0.1";

const adminToken = "admin-token";

/** API groups that no test uses. Each one costs time at the start. */
const unusedGroups = [
  "batch/v1",
  "certificates.k8s.io/v1",
  "resource.k8s.io/v1",
  "storage.k8s.io/v1",
  "events.k8s.io/v1",
  "autoscaling/v1",
];

// deno-lint-ignore no-explicit-any -- a test knows what it asks for.
export type Json = any;

/** What a token is requested for. */
export interface TokenOptions {
  /** Default: the API server's own. */
  readonly audience?: string | undefined;
  /** The name of an existing pod that the token is bound to. */
  readonly pod?: string | undefined;
  /** At least 600. Default 3600. */
  readonly expirationSeconds?: number | undefined;
}

/** The server. Use with `await using`. */
export class KubeApiServer implements AsyncDisposable {
  /** The kube-apiserver process. */
  child!: Child;
  readonly port: number = freePort();
  readonly url: string = `https://127.0.0.1:${this.port}`;
  /** The file with the certificate of its CA. */
  readonly caPath: string;
  readonly etcd: EtcdServer;
  readonly #folder: TempFolder;
  readonly #flags: readonly string[];
  #http: Deno.HttpClient | undefined;

  private constructor(folder: TempFolder, etcd: EtcdServer, flags: readonly string[]) {
    this.#folder = folder;
    this.etcd = etcd;
    this.#flags = flags;
    this.caPath = `${folder.path}/certs/apiserver.crt`;
  }

  /** Starts one, and waits until it is ready. @param flags more flags of kube-apiserver. */
  static async start(flags: readonly string[] = []): Promise<KubeApiServer> {
    const folder = await tempFolder();
    const { privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
    const key = privateKey.export({ type: "sec1", format: "pem" });
    await Deno.writeTextFile(`${folder.path}/sa.key`, String(key));
    await Deno.writeTextFile(`${folder.path}/tokens.csv`, `${adminToken},admin,1,system:masters\n`);
    const server = new KubeApiServer(folder, await EtcdServer.start(), flags);
    try {
      await server.restart();
    } catch (error) {
      await server[Symbol.asyncDispose]();
      throw error;
    }
    return server;
  }

  /** Kills the API server. Its etcd keeps the objects. */
  async stop(): Promise<void> {
    await this.child?.[Symbol.asyncDispose]();
  }

  /** Starts the API server again, with the same address, certificate and objects. */
  async restart(): Promise<void> {
    await this.stop();
    const { path } = this.#folder;
    this.child = new Child("sh", [
      ...["-c", watched, "sh", "kube-apiserver"],
      `--etcd-servers=${this.etcd.endpoint}`,
      `--cert-dir=${path}/certs`,
      "--bind-address=127.0.0.1",
      `--secure-port=${this.port}`,
      `--advertise-address=${apiServiceIp}`,
      "--endpoint-reconciler-type=none",
      "--service-cluster-ip-range=10.96.0.0/16",
      "--service-account-issuer=https://kubernetes.default.svc",
      `--service-account-key-file=${path}/sa.key`,
      `--service-account-signing-key-file=${path}/sa.key`,
      `--token-auth-file=${path}/tokens.csv`,
      "--authorization-mode=RBAC",
      "--enable-priority-and-fairness=false",
      "--profiling=false",
      `--runtime-config=${unusedGroups.map((it) => `${it}=false`).join(",")}`,
      "--disable-admission-plugins=DefaultStorageClass,PersistentVolumeClaimResize,StorageObjectInUseProtection",
      ...this.#flags,
    ], { env: { GOGC: "400" } });
    await this.#untilReady();
  }

  /** Sends a request as the administrator. A PATCH is a merge patch. @throws unless it is 2xx. */
  async request(method: string, path: string, body?: object): Promise<Json> {
    const type = method === "PATCH" ? "application/merge-patch+json" : "application/json";
    const response = await fetch(this.url + path, {
      method,
      client: this.#http ??= Deno.createHttpClient({
        caCerts: [Deno.readTextFileSync(this.caPath)],
      }),
      headers: { authorization: `Bearer ${adminToken}`, "content-type": type },
      body: body === undefined ? null : JSON.stringify(body),
    });
    const text = await response.text();
    if (response.ok) return text.startsWith("{") ? JSON.parse(text) : text;
    const { status } = response;
    throw Object.assign(new Error(`${method} ${path}: ${status} ${text}`), { status });
  }

  /** Runs kubectl as the administrator. @throws if it fails. */
  async kubectl(args: readonly string[], input = ""): Promise<{ stdout: string; stderr: string }> {
    const process = new Deno.Command("kubectl", {
      args: [
        `--server=${this.url}`,
        `--certificate-authority=${this.caPath}`,
        `--token=${adminToken}`,
        `--cache-dir=${this.#folder.path}/kubectl`,
        ...args,
      ],
      env: { KUBECONFIG: "/dev/null" },
      stdin: "piped",
      stdout: "piped",
      stderr: "piped",
    }).spawn();
    const [output] = await Promise.all([
      process.output(),
      new Blob([input]).stream().pipeTo(process.stdin).catch(() => {}),
    ]);
    const [stdout, stderr] = [output.stdout, output.stderr].map((it) =>
      new TextDecoder().decode(it)
    );
    if (output.success) return { stdout, stderr };
    throw new Error(`kubectl ${args.join(" ")}: ${stderr}`);
  }

  /** Writes an object into etcd, past the server's validation. @param key below `/registry/`. */
  async store(key: string, object: object): Promise<void> {
    await this.etcd.put(`/registry/${key}`, JSON.stringify(object));
  }

  /** Creates a namespace. */
  async createNamespace(name: string, labels: Record<string, string> = {}): Promise<void> {
    await this.request("POST", "/api/v1/namespaces", { metadata: { name, labels } });
  }

  /** Creates a service account, with a Role that has these rules. */
  async createAccount(
    namespace: string,
    name: string,
    rules: readonly object[] = [],
  ): Promise<void> {
    const metadata = { name };
    await this.request("POST", `/api/v1/namespaces/${namespace}/serviceaccounts`, { metadata });
    if (rules.length === 0) return;
    const rbac = `/apis/rbac.authorization.k8s.io/v1/namespaces/${namespace}`;
    await this.request("POST", `${rbac}/roles`, { metadata, rules });
    await this.request("POST", `${rbac}/rolebindings`, {
      metadata,
      roleRef: { apiGroup: "rbac.authorization.k8s.io", kind: "Role", name },
      subjects: [{ kind: "ServiceAccount", name, namespace }],
    });
  }

  /** Creates a Pod object that nothing runs, for a token to be bound to. */
  createPod(namespace: string, name: string, account: string): Promise<Json> {
    return this.request("POST", `/api/v1/namespaces/${namespace}/pods`, {
      metadata: { name },
      spec: { serviceAccountName: account, containers: [{ name: "main", image: "none" }] },
    });
  }

  /** Requests a token of a service account, as the kubelet does for a projected volume. */
  async token(namespace: string, account: string, options: TokenOptions = {}): Promise<string> {
    const { audience, pod, expirationSeconds = 3600 } = options;
    const path = `/api/v1/namespaces/${namespace}/serviceaccounts/${account}/token`;
    const { status } = await this.request("POST", path, {
      spec: {
        expirationSeconds,
        ...audience !== undefined && { audiences: [audience] },
        ...pod !== undefined && { boundObjectRef: { apiVersion: "v1", kind: "Pod", name: pod } },
      },
    });
    return status.token;
  }

  /** Writes a token of the account to a file, and returns a plugin's `api` option that uses it. */
  async apiConfig(
    namespace: string,
    account: string,
    options?: TokenOptions,
  ): Promise<{ url: string; tokenPath: string; caPath: string; namespace: string }> {
    const tokenPath = await Deno.makeTempFile({ dir: this.#folder.path, prefix: "token-" });
    await Deno.writeTextFile(tokenPath, await this.token(namespace, account, options));
    return { url: this.url, tokenPath, caPath: this.caPath, namespace };
  }

  /** The `api` option of the administrator. */
  async adminConfig(namespace: string): Promise<ApiConfig> {
    const tokenPath = `${this.#folder.path}/admin.token`;
    await Deno.writeTextFile(tokenPath, adminToken);
    return { url: this.url, tokenPath, caPath: this.caPath, namespace };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#http?.close();
    await this.stop();
    await this.etcd[Symbol.asyncDispose]();
    await this.#folder[Symbol.asyncDispose]();
  }

  /** Polls, because the server does not log when it is ready. */
  async #untilReady(): Promise<void> {
    const log = this.child.stderr;
    const hasFailed = () => log.some((it) => /^Error: |"command failed"/.test(it));
    await waitFor("kube-apiserver to be ready", async () => {
      // The certificate may have been half written at the previous attempt.
      this.#http?.close();
      this.#http = undefined;
      if (!hasFailed()) await this.request("GET", "/readyz");
      return true;
    });
    if (hasFailed()) throw new Error(`kube-apiserver failed:\n${log.slice(-20).join("\n")}`);
  }
}
