/** A real etcd for tests, on loopback. */
import { type DiscoveryServer, serverTest } from "../conformance/discovery.ts";
import { freePorts } from "./ports.ts";
import { Child, type TempFolder, tempFolder } from "./processes.ts";
import { watched } from "./serf.ts";

/** Why there can be no etcd here; undefined if there can. */
export function etcdMissing(): string | undefined {
  try {
    const { success } = new Deno.Command("etcd", { args: ["--version"] }).outputSync();
    return success ? undefined : "`etcd --version` fails";
  } catch {
    return "there is no `etcd`: apt-get install etcd-server, and stop its service";
  }
}

/** A release series of etcd that the suites run against. */
export interface EtcdVersion {
  /** For example `3.5`. */
  readonly name: string;
  readonly program: string;
  /** Why it cannot be run here; undefined if it can. */
  readonly missing: string | undefined;
}

function findVersion(name: string, program: string, remedy: string): EtcdVersion {
  try {
    const { stdout } = new Deno.Command(program, { args: ["--version"] }).outputSync();
    const isFound = new TextDecoder().decode(stdout).includes(`etcd Version: ${name}.`);
    if (isFound) return { name, program, missing: undefined };
  } catch {
    // Reported like another version.
  }
  return { name, program, missing: `\`${program}\` is not etcd ${name}: ${remedy}` };
}

/** The versions that are tested: `etcd` on the PATH, and the program in `MYCNET_ETCD_35`. */
export function etcdVersions(): readonly EtcdVersion[] {
  return versions ??= [
    findVersion("3.4", "etcd", "put etcd-server of Debian bookworm on the PATH"),
    findVersion("3.5", Deno.env.get("MYCNET_ETCD_35") || "etcd", "name one in MYCNET_ETCD_35"),
  ];
}
let versions: readonly EtcdVersion[] | undefined;

/** The newest etcd of conda-forge, whichever that is. */
export function condaEtcd(): EtcdVersion {
  return { ...findVersion("3", "etcd-conda", "run tests/ci/install.sh"), name: "of conda-forge" };
}

/** Defines one test for each version. A missing version fails under `MYCNET_REQUIRE_SERVERS`. */
export function etcdTest(
  behaviour: string,
  body: (version: EtcdVersion) => Promise<void>,
  tested: readonly EtcdVersion[] = etcdVersions(),
): void {
  for (const version of tested) {
    const subject = { name: `etcd ${version.name}:`, missing: version.missing };
    serverTest(subject, behaviour, () => body(version));
  }
}

/** How a member is started. */
export interface EtcdOptions {
  /** Default: `etcd` on the PATH. */
  readonly version?: EtcdVersion | undefined;
  /** Its certificate, and the CA of its clients. */
  readonly tls?: EtcdTls;
  /** More command-line flags. */
  readonly flags?: readonly string[];
  /** Passes the flags in a file that `--config-file` names, with these further settings. */
  readonly file?: Readonly<Record<string, unknown>>;
}

const base64 = (text: string) => new TextEncoder().encode(text).toBase64();

function settingOf(flag: string): [string, unknown] {
  const [, name, value] = /^--([^=]+)=?(.*)$/.exec(flag)!;
  return [name, value === "" ? true : Number(value) || value];
}

/** Files of a member that speaks TLS alone, PEM. */
export interface EtcdTls {
  readonly certPath: string;
  readonly keyPath: string;
  readonly caCertPath: string;
}

/** A member, mostly its whole cluster. */
export class EtcdServer implements DiscoveryServer {
  readonly config: Readonly<Record<string, unknown>>;
  child!: Child;
  /** `http://host:port`. */
  readonly endpoint: string;
  readonly #peers: string;
  readonly #folder: TempFolder;
  #entered: readonly string[] = [];

  readonly #program: string;
  readonly #flags: readonly string[];
  readonly #file: EtcdOptions["file"];
  #members: readonly EtcdServer[] = [this];

  private constructor(folder: TempFolder, { version, tls, flags = [], file }: EtcdOptions) {
    this.#file = file;
    this.#program = version?.program ?? "etcd";
    this.#folder = folder;
    const [port, peers] = freePorts(2);
    this.endpoint = `${tls === undefined ? "http" : "https"}://127.0.0.1:${port}`;
    this.#peers = `http://127.0.0.1:${peers}`;
    this.#flags = tls === undefined ? flags : [
      ...flags,
      `--cert-file=${tls.certPath}`,
      `--key-file=${tls.keyPath}`,
      `--trusted-ca-file=${tls.caCertPath}`,
      "--client-cert-auth",
    ];
    this.config = { endpoints: [this.endpoint], ttl: "2s" };
  }

  /** Starts one. */
  static async start(options: EtcdOptions = {}): Promise<EtcdServer> {
    const server = new EtcdServer(await tempFolder(), options);
    await server.restart();
    return server;
  }

  /** Starts three that are one cluster. */
  static async startThree(
    stack: AsyncDisposableStack,
    version?: EtcdVersion,
  ): Promise<EtcdServer[]> {
    const members: EtcdServer[] = [];
    while (members.length < 3) members.push(new EtcdServer(await tempFolder(), { version }));
    for (const it of members) it.#members = members;
    await Promise.all(members.map((it) => stack.use(it).restart()));
    return members;
  }

  async restart({ empty = false }: { readonly empty?: boolean } = {}): Promise<void> {
    await this.child?.[Symbol.asyncDispose]();
    const data = `${this.#folder.path}/data`;
    if (empty) await Deno.remove(data, { recursive: true });
    let flags = [
      `--data-dir=${data}`,
      `--listen-client-urls=${this.endpoint}`,
      `--advertise-client-urls=${this.endpoint}`,
      `--listen-peer-urls=${this.#peers}`,
      `--initial-advertise-peer-urls=${this.#peers}`,
      `--name=m${this.#members.indexOf(this)}`,
      `--initial-cluster=${this.#members.map((it, i) => `m${i}=${it.#peers}`).join(",")}`,
      "--heartbeat-interval=50",
      "--election-timeout=500",
      "--unsafe-no-fsync",
      "--logger=zap",
      ...this.#flags,
    ];
    if (this.#file !== undefined) {
      const path = `${this.#folder.path}/etcd.yaml`;
      const settings = { ...Object.fromEntries(flags.map(settingOf)), ...this.#file };
      await Deno.writeTextFile(path, JSON.stringify(settings));
      flags = [`--config-file=${path}`];
    }
    this.child = new Child("sh", ["-c", watched, "sh", this.#program, ...flags]);
    await this.child.log(
      "that it serves",
      ({ msg }) => /serving client/.test(`${msg}`) || undefined,
    );
  }

  /** Calls a method of its API, e.g. `"kv/put"`. */
  // deno-lint-ignore no-explicit-any -- a test knows what it asks for.
  async call(method: string, body: object, headers: Record<string, string> = {}): Promise<any> {
    const url = `${this.endpoint}/v3/${method}`;
    const answer = await fetch(url, { method: "POST", headers, body: JSON.stringify(body) });
    const text = await answer.text();
    if (!answer.ok) throw new Error(`${method}: ${text}`);
    return JSON.parse(text);
  }

  /** Writes a key. */
  async put(key: string, value: string): Promise<void> {
    await this.call("kv/put", { key: base64(key), value: base64(value) });
  }

  async enter(nodes: Readonly<Record<string, string>>): Promise<void> {
    const keys = Object.keys(nodes).map((id) => `/mycnet/test/${id}/by-hand`);
    for (const [id, address] of Object.entries(nodes)) {
      const node = { id, addresses: [`tls://${address}`] };
      await this.put(`/mycnet/test/${id}/by-hand`, JSON.stringify(node));
    }
    for (const key of this.#entered.filter((it) => !keys.includes(it))) {
      await this.call("kv/deleterange", { key: base64(key) });
    }
    this.#entered = keys;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.child[Symbol.asyncDispose]();
    await this.#folder[Symbol.asyncDispose]();
  }
}
