/**
 * Discovery through a folder that all nodes share, such as a mounted volume.
 *
 * Each node keeps rewriting a file with its addresses. The file of a crashed node expires.
 */
import {
  definePlugin,
  type DiscoveredNode,
  type Discovery,
  discovery,
  errorFields,
  type Plugin,
  settings,
} from "@mycnet/runtime/plugin";
import { join, resolve } from "node:path";
import { z } from "zod";

const entry = z.object({ id: z.string(), addresses: z.array(z.string()), expiresAt: z.number() });
/** Allows for pauses, and for clocks that differ. */
const graceMs = 30_000;

/** Throws if the folder cannot be read, so that the node keeps its last list. */
async function readNodes(folder: string, now: number): Promise<DiscoveredNode[]> {
  const nodes: DiscoveredNode[] = [];
  const names = await Array.fromAsync(Deno.readDir(folder), (it) => it.name);
  for (const name of names.filter((it) => it.endsWith(".json")).sort()) {
    const path = join(folder, name);
    const { data } = entry.safeParse(
      await Deno.readTextFile(path).then(JSON.parse).catch(() => {}),
    );
    if (data === undefined) continue; // Deleted meanwhile, or not ours.
    if (data.expiresAt > now) nodes.push({ id: data.id, addresses: data.addresses });
    else await Deno.remove(path).catch(() => {});
  }
  return nodes;
}

const plugin: Plugin<Discovery> = definePlugin({
  name: "example",
  summary: "Finds nodes through files in a shared folder.",
  provides: discovery,
  needs: { settings },
  config: z.strictObject({
    folder: z.string().min(1).describe("The shared folder, relative to the configuration file."),
    intervalMs: z.int().min(10).default(1000).describe("How often files are read and written."),
  }),
  permissions: ({ folder }) => ({ read: [folder], write: [folder] }),
  setup({ id, config, needs: { settings }, host }): Discovery {
    const folder = resolve(settings.baseDir, config.folder, settings.cluster);
    const pause = (signal: AbortSignal) => host.sleep(config.intervalMs, signal).catch(() => {});
    const discover = async (): Promise<DiscoveredNode[]> => {
      await Deno.mkdir(folder, { recursive: true });
      return await readNodes(folder, host.wallTime());
    };
    const write = async (path: string, self: DiscoveredNode): Promise<void> => {
      const expiresAt = host.wallTime() + config.intervalMs + graceMs;
      await Deno.mkdir(folder, { recursive: true });
      await Deno.writeTextFile(`${path}.tmp`, JSON.stringify({ ...self, expiresAt }));
      await Deno.rename(`${path}.tmp`, path); // Readers never see half a file.
    };
    return {
      id,
      discover,

      async *watch(signal) {
        for (let last = ""; !signal.aborted; await pause(signal)) {
          const nodes = await discover();
          const text = JSON.stringify(nodes);
          if (text !== last) yield nodes;
          last = text;
        }
      },

      register(self) {
        // A file of its own: a node registers new addresses before it disposes of the old ones.
        const path = join(folder, `${host.id()}.json`);
        const disposed = new AbortController();
        const renewing = (async () => {
          for (; !disposed.signal.aborted; await pause(disposed.signal)) {
            await write(path, self).catch((it) =>
              host.log.warn("Cannot register.", errorFields(it))
            );
          }
          await Deno.remove(path).catch(() => {});
        })();
        return Promise.resolve({ [Symbol.asyncDispose]: () => (disposed.abort(), renewing) });
      },
    };
  },
});
export default plugin;
