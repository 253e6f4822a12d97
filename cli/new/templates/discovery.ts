/**
 * Discovery through a folder that all nodes share, such as a mounted volume.
 *
 * Each node keeps rewriting a file with its addresses. The file of a crashed node expires.
 * A method that fails just throws: the node reports that in its health, and retries.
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
    let known = new Map<string, z.output<typeof entry>>();
    const read = (path: string) =>
      Deno.readTextFile(path).then((it) => entry.parse(JSON.parse(it))).catch((error) => {
        if (error instanceof Deno.errors.NotFound) return undefined;
        host.log.warn("Cannot read a node's file.", { path, ...errorFields(error) });
        return known.get(path); // A failed read does not mean that the node has left.
      });
    /** Throws if the folder cannot be read, so that the node keeps its last list. */
    const discover = async (): Promise<DiscoveredNode[]> => {
      await Deno.mkdir(folder, { recursive: true });
      const paths = await Array.fromAsync(Deno.readDir(folder), (it) => join(folder, it.name));
      const found: typeof known = new Map();
      for (const path of paths.filter((it) => it.endsWith(".json")).sort()) {
        const node = await read(path);
        if (node === undefined) continue;
        if (node.expiresAt > host.wallTime()) found.set(path, node);
        else await Deno.remove(path).catch(() => {});
      }
      known = found;
      return Array.from(found.values(), ({ id, addresses }) => ({ id, addresses }));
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

      async register(self) {
        // A file of its own: a node registers new addresses before it disposes of the old ones.
        const path = join(folder, `${host.id()}.json`);
        await write(path, self);
        const ended = new AbortController();
        const renew = async (): Promise<void> => {
          while (true) {
            await host.sleep(config.intervalMs, ended.signal);
            await write(path, self);
          }
        };
        const renewing = renew().catch((error) => ended.abort(error));
        return {
          lost: ended.signal, // The node reports the error, and registers again.
          async [Symbol.asyncDispose]() {
            ended.abort();
            await renewing;
            await Deno.remove(path).catch(() => {});
          },
        };
      },
    };
  },
});
export default plugin;
