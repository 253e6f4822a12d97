/** Restarts the plugins of a running node, whatever they hold. */
import assert from "node:assert/strict";
import { settings } from "../../core/contracts/node.ts";
import type { BootReport } from "../../core/kernel/kernel.ts";
import type { Node } from "../../core/node/node.ts";

const restarts = new WeakMap<Node, number>();

/** Forces a restart of all plugins that need the settings, by spelling `stateDir` differently. */
export async function restartPlugins(node: Node): Promise<BootReport> {
  const count = (restarts.get(node) ?? 0) + 1;
  restarts.set(node, count);
  const stateDir = node.get(settings).stateDir + "/.".repeat(count);
  const report = await node.reconfigure({ node: { stateDir } }, { force: true });
  assert.ok(report.started.some(({ id }) => id === "services"), "nothing restarted");
  return report;
}
