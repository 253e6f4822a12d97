/**
 * The `upgrade` plugin: reads and raises the cluster's format.
 *
 * The Raft leader and the shard hosts enforce the format, so an older node that joins between the
 * check and the write is dropped like one that joins later.
 */
import {
  adminRoutes,
  coordination,
  definePlugin,
  emptyConfig,
  identity,
  MycnetError,
  peers,
  type Plugin,
  services,
} from "../../../core/mod.ts";
import {
  decodeFormat,
  encodeFormat,
  formatRecord,
  notFinalized,
  type Upgrade,
  upgrade,
  type UpgradeBlocker,
  type UpgradeStatus,
} from "../../shared/node/cluster_format.ts";
import { currentRelease } from "../../shared/node/release.ts";
import { findBlockers } from "./blockers.ts";
import { typedGroup, typedRoute } from "../../shared/http/router.ts";

/** The blockers that an error names. */
const maxNamed = 10;

/** Keeps new storage and wire formats off until an upgrade is finalized. */
const plugin: Plugin<Upgrade> = definePlugin({
  name: "mycnet.upgrade",
  summary: "Keeps new storage and wire formats off until an upgrade is finalized.",
  provides: upgrade,
  needs: { engine: coordination, identity, peers, services },
  config: emptyConfig,
  setup({ needs, host, signal, contribute }): Upgrade {
    const { engine, identity: { self } } = needs;
    const read = async () => {
      const { entries: [entry] } = await engine.read(formatRecord.table, { signal });
      return { format: decodeFormat(entry?.value), revision: entry?.revision ?? 0 };
    };
    const provided: Upgrade = {
      status: async () => statusOf((await read()).format),
      blockers: () => findBlockers({ ...needs, signal }),
      async finalize() {
        if (self.type !== "sclerotia") {
          const message = `only a full node can finalize an upgrade, and this is a ${self.type}`;
          throw new MycnetError("permission_denied", message, {
            remedy: "Run the command on a full node (sclerotia).",
          });
        }
        const { format, revision } = await read();
        if (format >= currentRelease) return statusOf(format);
        refuseFor(await provided.blockers());
        const { held } = await engine.commit({
          if: [{ ...formatRecord, revision }],
          then: [{ ...formatRecord, value: encodeFormat() }],
        }, { signal });
        if (held) host.log.info("Finalized the upgrade.", { release: currentRelease });
        return await provided.status();
      },
      async require(format, feature) {
        if ((await read()).format < format) throw notFinalized(format, feature);
      },
    };
    contribute(adminRoutes, upgradeRoutes(provided));
    return provided;
  },
});
export default plugin;

function statusOf(format: number): UpgradeStatus {
  return { release: currentRelease, format, finalized: format >= currentRelease };
}

function describe({ node, role, release }: UpgradeBlocker): string {
  const problem = release === undefined ? "cannot be reached" : `runs release ${release}`;
  return `"${node}" ${role === "raft" ? "is a Raft member" : "hosts shards"} and ${problem}`;
}

function refuseFor(blockers: readonly UpgradeBlocker[]): void {
  if (blockers.length === 0) return;
  const more = blockers.length > maxNamed ? [`and ${blockers.length - maxNamed} more`] : [];
  const named = [...blockers.slice(0, maxNamed).map(describe), ...more].join("; ");
  throw new MycnetError("conflict", `the upgrade cannot be finalized: ${named}`, {
    remedy: `Nothing was changed. Run release ${currentRelease} on these nodes, or remove those ` +
      "that are gone for good with `mycnet remove`.",
  });
}

/** Returns the plugin's admin routes. */
export function upgradeRoutes({ status, blockers, finalize }: Upgrade) {
  const path = "/api/v1/upgrade";
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Shows whether the upgrade to this release is finalized.",
      handler: () => status(),
    }),
    typedRoute("GET", `${path}/blockers`, {
      summary: "Lists the nodes that keep the upgrade from being finalized.",
      handler: async () => ({ blockers: await blockers() }),
    }),
    typedRoute("POST", `${path}/finalize`, {
      summary: "Turns on the formats of this release. No rollback is possible afterwards.",
      handler: () => finalize(),
    }),
  ]);
}
