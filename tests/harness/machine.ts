/** Nodes of one process, each with a state folder of its own, as on a machine of its own. */
import type { X509Certificate } from "node:crypto";
import { createNode, type MycnetConfig, type Node } from "../../mod.ts";
import type { Host } from "../../core/kernel/host.ts";
import { createHost } from "../../core/kernel/real_host.ts";
import { nodePaths } from "../../plugins/shared/storage/state_files.ts";
import { parsePem } from "../../plugins/shared/certificates/credentials.ts";
import type { NodeType } from "@mycnet/protocols/identity";
import type { TestAuthority } from "./test_ca.ts";
import { showLogOnTimeout, waitFor } from "./wait.ts";

/** A node on a machine of its own. */
export class Machine implements AsyncDisposable {
  readonly id: string;
  readonly stateDir: string;
  readonly lines: { readonly message: string; readonly fields: Record<string, unknown> }[] = [];
  node: Node | undefined;
  readonly #shownLog: Disposable;

  private constructor(id: string, stateDir: string) {
    this.id = id;
    this.stateDir = stateDir;
    this.#shownLog = showLogOnTimeout(id, () => this.lines);
  }

  /** Brings there what the node needs, and not the root's key. */
  static async create({ stateDir }: Pick<TestAuthority, "stateDir">, id: string): Promise<Machine> {
    const machine = new Machine(id, await Deno.makeTempDir({ prefix: "mycnet-test-" }));
    await Deno.mkdir(nodePaths(machine.stateDir, id).dir, { recursive: true });
    const files = [...Deno.readDirSync(nodePaths(stateDir, id).dir)].map((it) => it.name);
    for (const name of files) {
      await Deno.copyFile(`${stateDir}/nodes/${id}/${name}`, `${machine.dir}/${name}`);
    }
    for (const name of ["cluster.json", "ca.pem", "gossip.keyring"]) {
      await Deno.copyFile(`${stateDir}/${name}`, `${machine.stateDir}/${name}`);
    }
    return machine;
  }

  get dir(): string {
    return nodePaths(this.stateDir, this.id).dir;
  }

  /** The certificates that it presents now. */
  async chain(): Promise<readonly X509Certificate[]> {
    const path = nodePaths(this.stateDir, this.id).certificate;
    return parsePem(await Deno.readTextFile(path), path);
  }

  /** @param clockMs how far its clock is ahead. */
  async start(
    seeds: readonly Machine[] = [],
    clockMs = 0,
    { defaults, type, metadata, plugins }: {
      readonly defaults?: boolean;
      readonly type?: NodeType;
      readonly metadata?: Readonly<Record<string, string>>;
      readonly plugins?: MycnetConfig["plugins"];
    } = {},
  ): Promise<Node> {
    const host = createHost({
      log: (_level, message, fields) => void this.lines.push({ message, fields }),
    });
    const { wallTime, every } = host;
    Object.assign(
      host,
      {
        wallTime: () => wallTime.call(host) + clockMs,
        random: () => 0,
        // What is regular, as looking at files, comes sooner.
        every: (periodMs, run) => every.call(host, Math.min(periodMs, 100), run),
      } satisfies Partial<Host>,
    );
    this.node = await createNode({
      config: false,
      host,
      defaults,
      node: {
        id: this.id,
        bindAddress: "127.0.0.1:0",
        stateDir: this.stateDir,
        ...(type === undefined ? {} : { type }),
        ...(metadata === undefined ? {} : { metadata }),
      },
      plugins: {
        "static": { seeds: seeds.map((it) => it.node!.addresses[0]!.replace("tls://", "")) },
        "swim": false,
        "admin": false,
        "http-gateway": false,
        ...plugins,
      },
    });
    return this.node;
  }

  /** The node's health problems, except Raft's: these clusters have no group, as it soon reports. */
  healthProblems(): readonly string[] {
    return this.node!.health().reasons.filter((it) => !it.startsWith("raft: no Raft group"));
  }

  /** Waits for a line of its log, about a problem if one is given. */
  async said(message: string, problem = /(?:)/): Promise<Record<string, unknown>> {
    const { fields } = await waitFor(
      `${this.id} to log "${message}"`,
      () =>
        this.lines.find((it) => it.message === message && problem.test(String(it.fields.problem))),
    );
    return fields;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#shownLog[Symbol.dispose]();
    await this.node?.stop();
    await Deno.remove(this.stateDir, { recursive: true });
  }
}
