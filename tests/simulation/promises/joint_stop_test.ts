// Running handlers can use their node while all full nodes stop together.
import { scenario } from "../harness.ts";
import { kinds } from "./kinds/all.ts";
import { lanesOf } from "./lane.ts";
import { OwnNode } from "./own_node.ts";
import { World } from "./world.ts";
import { pluginKinds } from "./kinds/from_plugin.ts";
import { sampled } from "../../harness/seeds.ts";

const options = { seeds: 1, runs: 1, stopNodes: false };

// A table operation has no handler.
for (
  const kind of [...kinds, ...sampled(pluginKinds)].filter((it) => it.name !== "table operation")
) {
  const subject = pluginKinds.includes(kind) ? `${kind.name} of a plugin` : kind.name;
  scenario(`${subject}: a handler uses its node while all servers stop`, options, async (sim) => {
    const [lane] = lanesOf([kind]);
    const own = new OwnNode();
    const world = await World.start(sim, [lane], 3, own);
    const release = await world.startHeld([lane], "running", (node) => own.use(node));
    sim.scheduler.after(2000, release);
    await Promise.all(world.servers.map((it) => it.stop()));
    own.assertUsed();
  });
}
