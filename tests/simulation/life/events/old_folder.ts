/** One machine is put back to a snapshot while the others run. They have all that it has forgotten. */
import { copyFolder, putFolderBack } from "../../folder_copy.ts";
import type { LifeEvent } from "../event.ts";

export const oldFolder: LifeEvent = {
  // Beside another fault, a majority might lose writes. That is `oldMajority`.
  kind: "outage",
  async run(life, aim) {
    const { sim, cluster } = life;
    const host = await aim();
    life.note(`the folder of ${host.name} is copied`);
    const copy = await copyFolder(host);
    await sim.run(life.drawDurationMs());
    await life.load.rush();
    await cluster.crash(host, { connections: "reset" });
    await putFolderBack(host, copy);
    life.ledgers.allowLoss("wipe", (write) => write.onlyOn === host.name);
    await sim.run(life.drawDurationMs());
    await cluster.start(host);
  },
};
