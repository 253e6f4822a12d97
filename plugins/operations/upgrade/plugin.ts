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
  healthSources,
  identity,
  MycnetError,
  peers,
  type Plugin,
  services,
} from "../../../core/mod.ts";
import { followKey } from "../../shared/coordination/follow_key.ts";
import {
  decodeFormat,
  formatRecord,
  notFinalized,
  oldestFormat,
  type Upgrade,
  upgrade,
  type UpgradeBlocker,
  type UpgradeStatus,
} from "../../shared/node/cluster_format.ts";
import { currentRelease } from "../../shared/node/release.ts";
import { describeBlockers, findBlockers } from "./blockers.ts";
import { FormatRaiser } from "./raiser.ts";
import { readFormat, writeFormat } from "./record.ts";
import { typedGroup, typedRoute } from "../../shared/http/router.ts";

/** Keeps new storage and wire formats off until an upgrade is finalized. */
const plugin: Plugin<Upgrade> = definePlugin({
  name: "mycnet.upgrade",
  summary: "Keeps new storage and wire formats off until an upgrade is finalized.",
  provides: upgrade,
  needs: { engine: coordination, identity, peers, services },
  config: emptyConfig,
  setup({ needs, host, signal, own, contribute }): Upgrade {
    const { engine, identity: { self } } = needs;
    const dependencies = { ...needs, signal };
    const read = () => readFormat(dependencies);
    const raiser = new FormatRaiser(host, dependencies);
    const provided: Upgrade = {
      status: async () => statusOf((await read()).format),
      blockers: () => findBlockers(dependencies),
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
        const isFinalized = await writeFormat(dependencies, currentRelease, revision);
        if (isFinalized) host.log.info("Finalized the upgrade.", { release: currentRelease });
        return await provided.status();
      },
      raise: () => raiser.start(),
      async require(format, feature) {
        if ((await read()).format < format) throw notFinalized(format, feature);
      },
    };
    if (self.type === "sclerotia") {
      own(followKey(host, engine, formatRecord, (value) => {
        if (decodeFormat(value) < oldestFormat) raiser.start();
      }));
    }
    contribute(healthSources, () => {
      const reason = raiser.problem;
      return reason === undefined ? { status: "healthy" } : { status: "degraded", reason };
    });
    contribute(adminRoutes, upgradeRoutes(provided));
    return provided;
  },
});
export default plugin;

function statusOf(format: number): UpgradeStatus {
  return { release: currentRelease, format, finalized: format >= currentRelease };
}

function refuseFor(blockers: readonly UpgradeBlocker[]): void {
  if (blockers.length === 0) return;
  const named = describeBlockers(blockers);
  throw new MycnetError("conflict", `the upgrade cannot be finalized: ${named}`, {
    remedy: `Nothing was changed. Run release ${currentRelease} on these nodes, or remove those ` +
      "that are gone for good with `mycnet remove <id> --unknown`.",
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
