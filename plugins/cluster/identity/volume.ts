/**
 * The plugin `volume-join`: containers on one machine join through two shared volumes.
 *
 * It works like `kubernetes-join`, with files in place of the API server (volume/source.ts). No
 * platform says when a container is gone, so a worker is forgotten after it has been down for a while.
 */
import { definePlugin, type Host, type Plugin } from "../../../core/mod.ts";
import type { Roster } from "./enrolment/roster.ts";
import { enrolment, enrolmentNeeds, serveEnrolment } from "./enrolment/service.ts";
import { volumeConfig } from "./volume/config.ts";
import { VolumeSource } from "./volume/source.ts";

/** The longest time between two sweeps, in ms. */
const sweepMs = 10_000;

/** The `volume-join` plugin. */
const plugin: Plugin<object> = definePlugin({
  name: "volume-join",
  summary: "Lets containers join through shared volumes, as with Docker Compose.",
  provides: enrolment,
  needs: enrolmentNeeds,
  config: volumeConfig,
  permissions: ({ privateDir, sharedDir }) => ({
    net: true,
    read: [privateDir, sharedDir],
    write: [privateDir, sharedDir],
    sys: ["hostname"],
  }),
  async setup(scope) {
    const { config, needs: { settings: { id, type, baseDir } }, host } = scope;
    await serveEnrolment(scope, {
      source: new VolumeSource(host, { id, type }, config, baseDir),
      installation: "",
      intervalMs: Math.min(sweepMs, config.forgetAfter / 2),
      sweeper: (roster) => forgetAfter(host, roster, config.forgetAfter),
    });
    return {};
  },
});
export default plugin;

/** Forgets the workers that every sweep has found down for `limitMs`. */
function forgetAfter(host: Host, roster: Roster, limitMs: number): { sweep(): Promise<void> } {
  let downSince = new Map<string, number>();
  return {
    async sweep() {
      const now = host.now();
      downSince = new Map(roster.downWorkers().map((id) => [id, downSince.get(id) ?? now]));
      for (const [id, sinceMs] of downSince) if (now - sinceMs >= limitMs) await roster.forget(id);
    },
  };
}
