/**
 * Carries the latent tier through a shared folder: services, nodes and the values of latent stores.
 *
 * Each node writes its spores (signed replicated records) to one file, and merges the others' files.
 * A file's modification time tells when its node was last running.
 * Anyone with access to the folder can read the spores, but cannot forge them.
 */
import {
  definePlugin,
  errorFields,
  type Host,
  type Plugin,
  settings,
  type SporeExchange,
  sporeExchange,
  type SporeExchangeResult,
  spores,
} from "@mycnet/runtime/plugin";
import { basename, join, resolve } from "node:path";
import { z } from "zod";

const tier = "latent";
const suffix = ".spores";
/** A file of this age is removed, before its values can outlast their deletions. */
const abandonedMs = 3_600_000;

/** A signed spore is its bytes, its signature and a list of certificates. */
function toLine(
  [bytes, signature, chain]: readonly [Uint8Array, Uint8Array, readonly Uint8Array[]],
): string {
  return [bytes, signature, ...chain].map((it) => it.toBase64()).join(" ");
}

function fromLine(line: string): unknown {
  try {
    const [bytes, signature, ...chain] = line.split(" ").map((it) => Uint8Array.fromBase64(it));
    return [bytes, signature, chain];
  } catch {
    return null; // `merge` reports it as refused.
  }
}

/** Returns the lines of all files, and the modification time of each node's file. */
async function readFolder(folder: string, host: Host, signal: AbortSignal) {
  const lines = new Set<string>();
  const modified = new Map<string, number>();
  await Deno.mkdir(folder, { recursive: true });
  for await (const { name } of Deno.readDir(folder)) {
    if (!name.endsWith(suffix)) continue;
    try {
      const { mtime } = await Deno.stat(join(folder, name));
      const text = await Deno.readTextFile(join(folder, name), { signal });
      for (const line of text.match(/.+/g) ?? []) lines.add(line);
      if (mtime !== null) modified.set(basename(name, suffix), mtime.getTime());
    } catch (error) {
      signal.throwIfAborted();
      // One node's file must not stop the exchange among the others.
      host.log.warn("Cannot read a file of spores.", errorFields(error));
    }
  }
  return { lines, modified };
}

const plugin: Plugin<SporeExchange> = definePlugin({
  name: "example",
  summary: "Exchanges latent spores through a shared folder.",
  provides: sporeExchange,
  needs: { settings, spores },
  config: z.strictObject({
    folder: z.string().min(1).describe("The shared folder, relative to the configuration file."),
    intervalMs: z.int().min(10).default(1000).describe("The time between two sessions."),
  }),
  permissions: ({ folder }) => ({ read: [folder], write: [folder] }),
  setup({ id, config, needs: { settings, spores }, host }): SporeExchange {
    const folder = resolve(settings.baseDir, config.folder, settings.cluster);

    const path = join(folder, settings.id + suffix);
    let lastSend: Promise<unknown> = Promise.resolve();

    /** Returns the number of spores written. */
    async function send(): Promise<number> {
      const lines = Array.from(spores.table.tier(tier).values(), (it) => toLine(it.spore.signed));
      const text = lines.sort().join("\n");
      if (text === await Deno.readTextFile(path).catch(() => undefined)) {
        const now = new Date(host.wallTime());
        await Deno.utime(path, now, now);
        return 0;
      }
      await Deno.writeTextFile(`${path}.tmp`, text);
      await Deno.rename(`${path}.tmp`, path); // Readers never see half a file.
      return lines.length;
    }

    async function exchange(signal: AbortSignal): Promise<SporeExchangeResult> {
      signal.throwIfAborted();
      await spores.loaded;
      const { lines, modified } = await readFolder(folder, host, signal);
      // Compute the ages after all reads: `merge` takes them as relative to the time of its call.
      const ages = new Map(Array.from(modified, ([node, at]) => [node, host.wallTime() - at]));
      // `merge` verifies the signatures, and keeps the latest version of each spore.
      const outcome = await spores.merge(tier, Array.from(lines, fromLine), folder, ages);
      // Sessions may overlap, and an older table must not overwrite a newer one.
      const sending = lastSend.then(send, send);
      lastSend = sending;
      const sent = await sending;
      for (const [node, ageMs] of ages) {
        if (node === settings.id || ageMs < abandonedMs) continue;
        await Deno.remove(join(folder, node + suffix)).catch(() => {});
      }
      return { ...outcome, sent, tier, partner: folder };
    }

    // The node runs the sessions, reports a failed one in its health, and retries.
    return { id, tier, exchange, sessionIntervalMs: config.intervalMs };
  },
});
export default plugin;
