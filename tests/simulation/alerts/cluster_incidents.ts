/** Incidents of nodes, shards and backups. */
import { z } from "zod";
import { defineTable, type Node } from "../../../mod.ts";
import { backupsToBucket } from "./bucket.ts";
import type { IncidentScript } from "./incident.ts";
import { minuteMs } from "./site.ts";

const users = defineTable("user", { state: z.object({ name: z.string() }), shards: 2 });
const program = (node: Node) => void node.host(users);

export const clusterIncidents: Record<string, IncidentScript> = {
  async MycnetNodeDown(site, incident) {
    await site.start("aw");
    site.nodes.w.crash();
    await incident.fires({ after: 3, labels: { instance: "w" }, shows: [/w: dead/] });
    await site.sim.restart("w");
    await incident.clears(2);
  },

  async MycnetNodeUnwell(site, incident) {
    await site.start("a", { program });
    site.nodes.a.disk.freeBytes = 6e8;
    await incident.fires({ after: 6, labels: { node_id: "a" }, shows: [/disk/] });
    site.nodes.a.disk.freeBytes = 1e11;
    await incident.clears(1);
  },

  async MycnetWritesRefused(site, incident) {
    await site.start("abc");
    for (const id of "bc") site.nodes[id].crash();
    const shows = [/cannot reach the voters/];
    await incident.fires({ after: 2, labels: { node_id: "a" }, shows });
    for (const id of "bc") await site.sim.restart(id);
    await incident.clears(4);
  },

  async MycnetClockWrong(site, incident) {
    await site.start("abc");
    site.nodes.c.clock.step(-10 * minuteMs);
    await incident.fires({ after: 3, labels: { node_id: "c" }, shows: [/600 s behind/] });
    site.nodes.c.clock.step(10 * minuteMs);
    await incident.clears(1);
  },

  async MycnetShardsUnavailable(site, incident) {
    await site.start("aw", { program, plugins: { "replication-log": { copies: 1 } } });
    site.nodes.w.crash();
    await incident.fires({ after: 2, labels: { log: "user" }, shows: [/"user".*out of service/] });
    await site.sim.restart("w");
    await incident.clears(2);
  },

  async MycnetShardsShortOfCopies(site, incident) {
    await site.start("abc", { program });
    site.nodes.c.crash();
    await incident.fires({ after: 6, labels: { log: "user" }, shows: [/"user".*cop/] });
    await site.sim.restart("c");
    await incident.clears(2);
  },

  async MycnetShardsUnderReplicated(site, incident) {
    const node = await site.start("aw");
    program(node);
    for (let count = 0; count < 1000; count++) {
      const bytes = crypto.getRandomValues(new Uint8Array(40_000));
      await node.table(users).put(`u${count}`, { name: bytes.toBase64() });
    }
    site.sim.link("a", "w", { bytesPerSecond: 45_000 });
    program(site.nodes.w.value);
    const shows = [/"w" has not caught up/];
    await incident.fires({ after: 12, labels: { log: "user" }, shows });
    site.sim.link("a", "w", { bytesPerSecond: Infinity });
    await incident.clears(4);
  },

  async MycnetBackupFails(site, incident) {
    await site.start("a", { plugins: backupsToBucket("2 0 * * *") });
    site.bucket.refuses = true;
    await incident.fires({ after: 7, shows: [/AccessDenied/] });
    site.bucket.refuses = false;
    await site.mycnet("cron run mycnet.backups");
    await incident.clears(1);
  },

  async MycnetBackupTooOld(site, incident) {
    await site.start("a", { plugins: backupsToBucket("0 0 15 * *") });
    await site.mycnet("cron run mycnet.backups");
    site.nodes.a.clock.step(27 * 60 * minuteMs);
    await incident.fires({ after: 6, shows: [/last good backup is from/] });
    await site.mycnet("cron run mycnet.backups");
    await incident.clears(1);
  },
};
