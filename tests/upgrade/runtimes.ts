/** Runs the files of programs/ on the current code or on a release. */
import { existsSync } from "node:fs";
import { cp, glob } from "node:fs/promises";
import { dirname, join, relative } from "node:path";
import { nodePermissions } from "../integration/encryption/permissions.ts";
import { type Child, type ChildOptions, rootPath, startDeno } from "../harness/processes.ts";
import { sharedFolder } from "../harness/shared_folder.ts";
import { type Release, unpackInto } from "./releases.ts";

const programs = "tests/upgrade/programs";

/** The oldest release that a simulation runs. */
const oldestSimulated: Release = 9;

/** The programs that send a signal or use the `vm` plugin, which a node may not by default. */
const unconfined = new Set(["killed_migration.ts", "write_safeguards.ts", "read_safeguards.ts"]);

/** Modules that the programs import: the current path, and the paths in the releases. */
const movedModules: Readonly<Record<string, readonly string[]>> = {
  "plugins/shared/coordination/cron_records.ts": [
    "core/node/coordination/cron.ts",
    "core/coordination/cron.ts",
  ],
  "plugins/cluster/coordination/raft/bootstrap_claim.ts": [
    "plugins/coordination/raft/bootstrap_claim.ts",
  ],
  "plugins/cluster/coordination/raft/service.ts": ["plugins/coordination/raft/service.ts"],
  "plugins/cluster/identity/authority.ts": [
    "plugins/identity/authority.ts",
    "core/node/identity/authority.ts",
  ],
  "plugins/shared/node/cluster_format.ts": ["plugins/shared/cluster_format.ts"],
  "plugins/shared/storage/record_cipher.ts": ["plugins/shared/record_cipher.ts"],
  "plugins/shared/storage/state_files.ts": [
    "plugins/shared/state_files.ts",
    "core/kit/state_files.ts",
  ],
};

async function copyPrograms(root: string): Promise<void> {
  await cp(`${rootPath}${programs}`, `${root}/${programs}`, { recursive: true });
  await cp(`${rootPath}tests/harness/wait.ts`, `${root}/tests/harness/wait.ts`);
  for await (const { name } of Deno.readDir(`${root}/${programs}`)) {
    const path = `${root}/${programs}/${name}`;
    const text = (await Deno.readTextFile(path)).replace(
      /(?<="\.\.\/\.\.\/\.\.\/)[^"]+/g,
      (module) =>
        [module, ...movedModules[module] ?? []].find((it) => existsSync(`${root}/${it}`)) ?? module,
    );
    await Deno.writeTextFile(path, text);
  }
}

/**
 * Makes a release import its own `protocols/` by path. Simulations load the release into the test's
 * process, where `@mycnet/protocols` would mean the current code.
 */
async function pinProtocols(root: string): Promise<void> {
  const { exports } = JSON.parse(await Deno.readTextFile(`${root}/protocols/deno.json`));
  for await (const file of glob("{.,core/**,plugins/**,simulator/**}/*.ts", { cwd: root })) {
    const path = `${root}/${file}`;
    const text = await Deno.readTextFile(path);
    const pinned = text.replace(/(?<=from ")@mycnet\/protocols(\/[^"]+)/g, (_, name) => {
      return `./${relative(dirname(file), join("protocols", exports[`.${name}`]))}`;
    });
    if (pinned !== text) await Deno.writeTextFile(path, pinned);
  }
}

/** One version of mycnet. */
export class Runtime implements AsyncDisposable {
  /** The code in this working tree. */
  static readonly current: Runtime = new Runtime(rootPath);

  /** The folder with its deno.json. */
  readonly path: string;
  readonly #folder: AsyncDisposable | undefined;

  private constructor(path: string, folder?: AsyncDisposable) {
    this.path = path;
    this.#folder = folder;
  }

  /** A release, with the current programs copied into it. Tests share it, so do not change it. */
  static async of(release: Release): Promise<Runtime> {
    const folder = await sharedFolder(`release-${release}`, async (path) => {
      await unpackInto(path, release);
      await copyPrograms(path);
      if (release >= oldestSimulated) await pinProtocols(path);
    });
    return new Runtime(`${folder.path}/`, folder);
  }

  /** Creates a cluster from one node's configuration, so that it has the format of a release. */
  static async foundCluster(release: Release, config: string): Promise<void> {
    await using runtime = await Runtime.of(release);
    await runtime.run("found_cluster.ts", [config]);
  }

  /** Starts a program, with the permissions that a node has in production. */
  start(program: string, args: readonly string[] = [], options: ChildOptions = {}): Child {
    const path = `${this.path}${programs}/${program}`;
    const permissions = unconfined.has(program) ? ["--allow-all"] : nodePermissions;
    return startDeno(["run", "--quiet", ...permissions, path, ...args], {
      cwd: this.path,
      ...options,
    });
  }

  /** Runs a program to its end. @throws with its output if it fails. */
  async run(program: string, args?: readonly string[], options?: ChildOptions): Promise<Child> {
    await using child = this.start(program, args, options);
    const { success } = await child.ended();
    if (!success) throw new Error(`${program} failed:\n${child.stderr.join("\n")}`);
    return child;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#folder?.[Symbol.asyncDispose]();
  }
}
