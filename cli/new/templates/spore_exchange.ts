/**
 * Carries the values of latent stores through a shared folder, so that nodes get them without a link.
 *
 * Each node writes its spores (signed replicated records) to one file, and merges the others' files.
 * Anyone with access to the folder can read the values, but cannot forge them.
 */
import {
  definePlugin,
  errorFields,
  type Plugin,
  settings,
  type SporeExchange,
  sporeExchange,
  type SporeExchangeResult,
  spores,
} from "@mycnet/runtime/plugin";
import { join, resolve } from "node:path";
import { z } from "zod";

const tier = "latent";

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

const plugin: Plugin<SporeExchange> = definePlugin({
  name: "example",
  summary: "Exchanges the values of latent stores through a shared folder.",
  provides: sporeExchange,
  needs: { settings, spores },
  config: z.strictObject({
    folder: z.string().min(1).describe("The shared folder, relative to the configuration file."),
    intervalMs: z.int().min(10).default(1000).describe("The time between two sessions."),
  }),
  permissions: ({ folder }) => ({ read: [folder], write: [folder] }),
  setup({ id, config, needs: { settings, spores }, host, own, signal }): SporeExchange {
    const folder = resolve(settings.baseDir, config.folder, settings.cluster);

    /** Returns the number of spores written. */
    async function send(): Promise<number> {
      const path = join(folder, `${settings.id}.spores`);
      const lines = [...spores.table.tier(tier).values()]
        .filter(({ spore }) => spore.kind === "store").map(({ spore }) => toLine(spore.signed));
      const text = lines.sort().join("\n");
      if (text === await Deno.readTextFile(path).catch(() => "")) return 0;
      const temporary = `${path}.${host.id()}`; // Sessions may overlap.
      try {
        await Deno.writeTextFile(temporary, text);
        await Deno.rename(temporary, path);
      } finally {
        await Deno.remove(temporary).catch(() => {});
      }
      return lines.length;
    }

    async function exchange(signal: AbortSignal): Promise<SporeExchangeResult> {
      signal.throwIfAborted();
      await spores.loaded;
      await Deno.mkdir(folder, { recursive: true });
      const lines = new Set<string>();
      for await (const { name } of Deno.readDir(folder)) {
        if (!name.endsWith(".spores")) continue;
        const text = await Deno.readTextFile(join(folder, name), { signal }).catch((error) => {
          signal.throwIfAborted();
          host.log.warn("Cannot read a file of spores.", errorFields(error));
          return ""; // One node's file must not stop the exchange among the others.
        });
        for (const line of text.match(/.+/g) ?? []) lines.add(line);
      }
      // `merge` verifies the signatures, and keeps the latest version of each spore.
      const outcome = await spores.merge(tier, Array.from(lines, fromLine), folder);
      return { ...outcome, sent: await send(), tier, partner: folder };
    }

    const running = (async () => {
      while (!signal.aborted) {
        await exchange(signal).catch((error) => {
          if (!signal.aborted) host.log.warn("Cannot exchange spores.", errorFields(error));
        });
        await host.sleep(config.intervalMs, signal).catch(() => {});
      }
    })();
    own({ [Symbol.asyncDispose]: () => running });
    return { id, tier, exchange };
  },
});
export default plugin;
