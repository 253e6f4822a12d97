// Code that writes back a value which only a newer schema knows, and which its `.catch` would replace.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineTable } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { once, patient } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";

function usersWith(...values: string[]) {
  const status = z.enum(values).catch("active");
  const state = z.object({
    name: z.string(),
    status,
    teams: z.array(z.object({ id: z.int(), status })),
    cents: z.number().transform((it) => 100 * it).catch(0),
    at: z.iso.date().transform((it) => new Date(it)),
  });
  return defineTable("user", { shards: 1, state: state.refine((it) => it.at.getTime() > 0) });
}

const oldest = usersWith("active");
const older = usersWith("active", "invited");
const newer = usersWith("active", "invited", "banned");
const bannedTeam = { id: 1, status: "banned" };
const banned = { name: "Ada", status: "banned", teams: [bannedTeam], cents: 1, at: "2026-01-31" };

for (const [name, hosted] of Object.entries({ oldest, older, newer })) {
  scenario(`a catch spares a value that is written back to the ${name} host`, once, async (sim) => {
    const cluster = await ProgramCluster.start(sim, "aw", (node) => node.host(hosted, {}), "a");
    const users = cluster.node("w").table(older);
    const newUsers = cluster.node("w").table(newer);
    await newUsers.put("ada", banned, patient);

    const teams = [{ id: 2, status: "junk" }, bannedTeam];
    await users.put("ada", { ...banned, teams, cents: 100 }, patient);
    const expected = {
      ...banned,
      teams: [{ id: 2, status: "active" }, bannedTeam],
      cents: 10_000,
      at: new Date(banned.at),
    };
    assert.deepEqual(await newUsers.get("ada", patient), expected);

    await users.update("ada", { name: "Bo", status: "banned", teams }, patient);
    assert.deepEqual(await newUsers.get("ada", patient), { ...expected, name: "Bo" });

    const state = { ...banned, teams, cents: 100 };
    await users.importMany([{ key: "ada", state }], { overwrite: true });
    assert.deepEqual(await newUsers.get("ada", patient), expected);

    await users.put("ada", { ...banned, status: "junk" }, patient);
    assert.equal((await newUsers.get("ada", patient))!.status, "active");
  });
}
