/**
 * Discovery by etcd: each node writes a key and watches the keys of all nodes.
 *
 * A key is attached to its writer's lease. It disappears at once on a clean stop, and otherwise
 * when the lease expires. The key is `<prefix><cluster>/<node>/<lease>`, so two processes with one
 * id do not overwrite each other; the latest key wins. A key that is deleted externally is written
 * again.
 */
import { z } from "zod";
import {
  definePlugin,
  type Discovery,
  discovery,
  duration,
  jsonOr,
  MycnetError,
  type Plugin,
  settings,
} from "../../core/mod.ts";
import {
  connectEtcd,
  type EtcdEntry,
  etcdFields,
  EtcdMirror,
  etcdPermissions,
  etcdPrefix,
  etcdRemoteFields,
  toEtcd,
} from "../shared/etcd/client.ts";
import { type Entry, readRegistration, serverSource } from "./node_source.ts";

const config = z.strictObject({
  ...etcdFields,
  ttl: duration("15s", { minMs: 2000, maxMs: 3_600_000 })
    .describe("Lease TTL: a crashed node is no longer listed after this time."),
});

/** The etcd discovery plugin. */
const plugin: Plugin<Discovery> = definePlugin({
  name: "etcd",
  summary: "Discovers nodes through etcd, where each registers itself.",
  provides: discovery,
  needs: { settings },
  config: config.meta({ "x-remote": etcdRemoteFields }),
  permissions: etcdPermissions,
  async setup(scope) {
    const { config, needs: { settings: { cluster, baseDir } } } = scope;
    const client = await connectEtcd(scope, baseDir);
    const prefix = `${config.prefix}${cluster}/`;
    // Two ranges leave out the tables of etcd-coordination. A node named "coordination" is still
    // found: its lease is a number, and ":" sorts right after the digits.
    const mirrors = [
      { key: toEtcd(prefix), range_end: toEtcd(`${prefix}coordination/:`) },
      { ...etcdPrefix(prefix), key: toEtcd(`${prefix}coordination0`) },
    ].map((range) => new EtcdMirror(client, range));
    const mirrorOf = (key: string): EtcdMirror => mirrors[key < `${prefix}coordination0` ? 0 : 1]!;
    const known = new WeakMap<EtcdEntry, readonly Entry[]>();
    /** Parses an entry once and caches it, because one change among thousands of keys is common. */
    const read = (entry: EtcdEntry): readonly Entry[] => {
      let entries = known.get(entry);
      if (entries === undefined) known.set(entry, entries = entriesOf(entry, prefix));
      return entries;
    };
    /** This node's keys, with the revision at which each was written. */
    const own = new Map<string, { readonly revision: number; readonly gone: () => void }>();

    return serverSource(scope, {
      name: `etcd at ${config.endpoints.join(", ")}`,
      follow: (found, signal) =>
        followAll(mirrors, () => {
          found(mirrors.flatMap((it) => [...it.entries.values()].flatMap(read)));
          for (const [key, { revision, gone }] of own) {
            const mirror = mirrorOf(key);
            if (mirror.revision! >= revision && !mirror.entries.has(key)) gone();
          }
        }, signal),
      async announce(self, known, signal) {
        const deleted = new AbortController();
        const ended = AbortSignal.any([signal, deleted.signal]);
        let key = "";
        try {
          await client.hold(config.ttl, async (lease) => {
            key = `${prefix}${self.id}/${lease}`;
            const request = { key: toEtcd(key), value: toEtcd(JSON.stringify(self)), lease };
            const { header } = await client.call("kv/put", request, ended);
            own.set(key, {
              revision: Number(header.revision),
              gone: () =>
                deleted.abort(new MycnetError("not_found", `${key} was deleted externally`)),
            });
            known();
          }, ended);
        } finally {
          // A signal from `AbortSignal.any` is retained until one of its sources aborts.
          deleted.abort();
          own.delete(key);
        }
      },
    });
  },
});
export default plugin;

/** Follows several mirrors until one fails. Calls `told` only while all of them are complete. */
async function followAll(
  mirrors: readonly EtcdMirror[],
  told: () => void,
  signal: AbortSignal,
): Promise<void> {
  const failed = new AbortController();
  const ends = AbortSignal.any([signal, failed.signal]);
  const confirmed = new Set<EtcdMirror>();
  await Promise.all(mirrors.map((mirror) =>
    mirror.follow(() => {
      confirmed.add(mirror);
      if (mirrors.every((it) => confirmed.has(it) && it.revision !== undefined)) told();
    }, ends).catch((error) => failed.abort(error))
  ));
  throw failed.signal.reason;
}

/** Parses the node in an entry. Returns an empty list if it is malformed. */
function entriesOf({ key, value, createRevision }: EtcdEntry, prefix: string): readonly Entry[] {
  const node = readRegistration(jsonOr(value, undefined));
  // The id must match the key, so that etcd's per-key write permissions apply to it.
  const fits = node !== undefined && key.startsWith(`${prefix}${node.id}/`);
  return fits ? [{ node, revision: createRevision }] : [];
}
