/** Others that copy memory over a network: iperf3, and QEMU's migration. Rates are in MB/s. */
import { randomFillSync } from "node:crypto";
import { freePort } from "../../tests/harness/ports.ts";
import { Child } from "../../tests/harness/processes.ts";

/** Makes a command line run somewhere: on a core, in a namespace. */
export type Place = (command: readonly string[]) => readonly string[];

const qemu = "qemu-system-x86_64";
const start = ([program, ...args]: readonly string[]) => new Child(program, args);

/** True if a program is on the path. */
export function isInstalled(program: string): boolean {
  return new Deno.Command("sh", { args: ["-c", `command -v ${program}`] }).outputSync().success;
}

/** What the receiver of one stream gets in so many whole seconds; NaN without iperf3. */
export async function iperf(
  from: Place,
  to: Place,
  host: string,
  seconds: number,
): Promise<number> {
  if (!isInstalled("iperf3")) return NaN;
  const port = ["-p", `${freePort()}`];
  await using server = start(to(["iperf3", "-s1", "--forceflush", "-B", host, ...port]));
  await server.line("that it listens", (it) => it.includes("listening") || undefined);
  await using client = start(from(["iperf3", "-J", "-i0", `-t${seconds}`, "-c", host, ...port]));
  await client.ended();
  return JSON.parse(client.stdout.join("")).end.sum_received.bits_per_second / 8e6;
}

/** Migrates a halted machine of random bytes over four channels, into memory that is touched; NaN without QEMU. */
export async function multifd(from: Place, to: Place, bytes: number): Promise<number> {
  if (!isInstalled(qemu)) return NaN;
  await using stack = new AsyncDisposableStack();
  const path = stack.adopt(await Deno.makeTempFile(), (it) => Deno.remove(it));
  const noise = randomFillSync(new Uint8Array(1 << 20));
  for (let at = 0; at < bytes; at += noise.length) {
    Deno.writeFileSync(path, noise, { append: true });
  }
  const machine = async (place: Place, backend: string, ...more: string[]) => {
    const flags = "-S -nodefaults -display none -qmp stdio -M pc,memory-backend=ram".split(" ");
    const ram = `memory-backend-${backend},id=ram,size=${bytes},prealloc=on`;
    const child = stack.use(start(place([qemu, ...flags, "-object", ram, ...more])));
    const ask = async (execute: string, given: object = {}) => {
      const id = crypto.randomUUID();
      await child.type(JSON.stringify({ execute, arguments: given, id }));
      return await child.json(execute, (it) => it.id === id ? it.return : undefined);
    };
    const capabilities = ["multifd", "events"].map((capability) => ({ capability, state: true }));
    await ask("qmp_capabilities");
    await ask("migrate-set-capabilities", { capabilities });
    await ask("migrate-set-parameters", { "multifd-channels": 4, "max-bandwidth": 2 ** 40 });
    return { child, ask };
  };
  const source = await machine(from, `file,mem-path=${path}`);
  const target = await machine(to, "ram", "-incoming", "defer");
  const uri = `tcp:127.0.0.1:${freePort()}`;
  await target.ask("migrate-incoming", { uri });
  const sinceMs = performance.now();
  await source.ask("migrate", { uri });
  await target.child.line("its end", (it) => it.includes('"completed"') || undefined);
  return bytes / 1000 / (performance.now() - sinceMs);
}
