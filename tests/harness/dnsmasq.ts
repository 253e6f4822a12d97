/** A real name server for tests, on loopback: dnsmasq. */
import type { DiscoveryServer } from "../conformance/discovery.ts";
import { freePort } from "./ports.ts";
import { Child, type TempFolder, tempFolder } from "./processes.ts";
import { watched } from "./serf.ts";
import { waitFor } from "./wait.ts";

/** Why there can be no name server here; undefined if there can. */
export function dnsmasqMissing(): string | undefined {
  try {
    const { success } = new Deno.Command("dnsmasq", { args: ["--version"] }).outputSync();
    return success ? undefined : "`dnsmasq --version` fails";
  } catch {
    return "there is no `dnsmasq`: apt-get install dnsmasq-base";
  }
}

/** A server that knows the name `nodes.test`, and whatever else it is told. */
export class NameServer implements DiscoveryServer {
  readonly config: Readonly<Record<string, unknown>>;
  child!: Child;
  readonly #port: number;
  readonly #folder: TempFolder;
  readonly #options: readonly string[];

  private constructor(folder: TempFolder, options: readonly string[]) {
    this.#port = freePort();
    this.#folder = folder;
    this.#options = options;
    this.config = { name: "nodes.test", servers: [this.address], minInterval: "500ms" };
  }

  /** Starts one. @param options more of dnsmasq's own, as `--srv-host=...`. */
  static async start(options: readonly string[] = []): Promise<NameServer> {
    const server = new NameServer(await tempFolder(), options);
    await server.enter({});
    await server.restart();
    return server;
  }

  /** `host:port`. */
  get address(): string {
    return `127.0.0.1:${this.#port}`;
  }

  async restart(): Promise<void> {
    await this.child?.[Symbol.asyncDispose]();
    this.child = new Child("sh", [
      "-c",
      watched,
      "sh",
      "dnsmasq",
      "--keep-in-foreground",
      "--log-facility=-",
      "--user=",
      "--conf-file=/dev/null",
      "--pid-file=",
      `--port=${this.#port}`,
      "--listen-address=127.0.0.1",
      "--bind-interfaces",
      "--no-resolv",
      "--no-hosts",
      "--local=/test/",
      "--local-ttl=1",
      `--addn-hosts=${this.#folder.path}/hosts`,
      ...this.#options,
    ]);
    await this.#hasRead(1);
  }

  async enter(nodes: Readonly<Record<string, string>>): Promise<void> {
    const lines = Object.values(nodes).map((it) => `${it.replace(/:\d+$/, "")} nodes.test\n`);
    await this.host(lines.join(""));
  }

  /** Replaces the hosts that it knows, lines as in /etc/hosts. */
  async host(lines: string): Promise<void> {
    await Deno.writeTextFile(`${this.#folder.path}/hosts`, lines);
    if (this.child === undefined) return;
    const next = this.#reads + 1;
    this.child.signal("SIGHUP");
    await this.#hasRead(next);
  }

  /** How often it has said that it read them. */
  get #reads(): number {
    return this.child.stderr.filter((it) => /read .*hosts/.test(it)).length;
  }

  async #hasRead(times: number): Promise<void> {
    await waitFor("dnsmasq to read its hosts", () => this.#reads, (reads) => reads >= times);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.child[Symbol.asyncDispose]();
    await this.#folder[Symbol.asyncDispose]();
  }
}
