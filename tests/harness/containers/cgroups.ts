/** A control group in each cgroup v1 hierarchy, below those of this process. */
import { existsSync } from "node:fs";
import { waitFor } from "../wait.ts";

/** The groups of one sandbox. Dispose of them after their processes have ended. */
export class Cgroups implements AsyncDisposable {
  readonly #folders: string[] = [];

  static async create(): Promise<Cgroups> {
    const groups = new Cgroups();
    const name = `mycnet-test-${crypto.randomUUID().slice(0, 8)}`;
    for (const line of (await Deno.readTextFile("/proc/self/cgroup")).trim().split("\n")) {
      const [, controllers, path] = line.split(":");
      const parent = `/sys/fs/cgroup/${controllers.replace("name=", "") || "unified"}${path}`;
      if (existsSync(parent)) await groups.#add(parent, name);
    }
    return groups;
  }

  /** Returns a command line that runs `command` in these groups, with the same process id. */
  around(command: readonly string[]): string[] {
    const joins = this.#folders.map((it) => `echo $$ > '${it}/cgroup.procs'`);
    return ["sh", "-ec", [...joins, 'exec "$@"'].join("\n"), "sh", ...command];
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const folder of this.#folders) {
      // A group stays busy until the kernel has finished with its last process.
      await waitFor(`${folder} to be empty`, () => removeGroup(folder), () => true);
    }
  }

  async #add(parent: string, name: string): Promise<void> {
    const folder = `${parent}/${name}`;
    await Deno.mkdir(folder);
    this.#folders.push(folder);
    // A new cpuset has no CPU, and admits no process.
    for (const file of ["cpuset.cpus", "cpuset.mems"]) {
      if (!existsSync(`${folder}/${file}`)) continue;
      await Deno.writeTextFile(`${folder}/${file}`, await Deno.readTextFile(`${parent}/${file}`));
    }
  }
}

async function removeGroup(folder: string): Promise<void> {
  for (const { name, isDirectory } of await Array.fromAsync(Deno.readDir(folder))) {
    if (isDirectory) await removeGroup(`${folder}/${name}`);
  }
  await Deno.remove(folder);
}
