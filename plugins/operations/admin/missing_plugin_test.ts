/** Operating a cluster in which a node runs neither `views` nor `upkeep`, in the simulator. */
import assert from "node:assert/strict";
import { maintenance, services, views } from "../../../core/mod.ts";
import { simulate, simulatedNode } from "../../../simulation.ts";
import { ownChannel, RollingRestart } from "./maintenance/rolling_restart.ts";

Deno.test("a node without views is named, with the line to add", async () => {
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const plugins = { static: { seeds: ["a:7000"] } };
    const { value: a, host } = await sim.node("a", simulatedNode({ plugins }));
    await sim.node("w", simulatedNode({ defaults: false, plugins }));
    await sim.run(5000);

    const lacking = (plugin: string) => ({
      code: "unhandled",
      message: `"w" does not run the plugin "${plugin}"`,
      remedy: /Add "views": \{\} to mycnet\.plugins/,
    });
    await assert.rejects(a.get(views).read("w", "plugins"), lacking("views"));
    const logs = a.get(views).logs({ node: "w" });
    await assert.rejects(Array.fromAsync(logs), lacking("views"));
    await assert.rejects(a.get(maintenance).drain("w"), lacking("upkeep"));
    await assert.rejects(a.get(maintenance).leave("w", false), lacking("upkeep"));
    const { nodes } = await a.get(views).cluster();
    assert.deepEqual(nodes.filter((it) => it.lacksViews).map((it) => it.id), ["w"]);

    const current = () => ({ maintenance: a.get(maintenance), services: a.get(services).list() });
    const restart = new RollingRestart(ownChannel("a", current), host, { only: ["w"] });
    await assert.rejects(restart.prepare(), lacking("upkeep"));
  });
});
