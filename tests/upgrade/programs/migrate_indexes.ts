/**
 * Runs state version 2 of the users that write_indexes.ts stored. Its `migrate` fails for one of
 * them. It prints what the indexes answer within the time that the second argument names.
 */
import { z } from "zod";
import { codeOf, defineSession } from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";
import { setClock, startNode, writtenAt } from "./fixture_node.ts";
import { user as before } from "./indexes.ts";

const [folder, timeout] = Deno.args;
setClock(writtenAt + 3_600_000);
const profile = z.object({ email: z.string(), team: z.string(), rank: z.int() });
const user = defineSession("user", {
  version: 1,
  stateVersion: 2,
  shards: 4,
  state: profile,
  methods: { save: { input: profile, output: z.void() } },
  indexes: before.session.indexes,
});
await using node = await startNode(folder, "a");
await node.host(user, {
  create: () => ({ email: "", team: "", rank: 0 }),
  migrate(stored) {
    const { email, team, rank } = profile.parse(stored);
    if (rank === 2) throw new Error("it is odd");
    return { email: email.toUpperCase(), team: team.toUpperCase(), rank };
  },
  save: (input, { state }) => void Object.assign(state, input),
}).whenReady();
await waitFor("the failure", () => node.health().reasons.join(), (it) => /be migrated/.test(it));

const wait = { timeout };
const team = await node.sessions(user).index("byTeam", { team: "BLUE" }).page(wait)
  .then(({ items }) => items.map((it) => it.key), codeOf);
const taken = { email: "ADA@EXAMPLE.COM", team: "RED", rank: 0 };
const email = await node.session(user, "dan").save(taken, wait).catch(codeOf);
console.log(JSON.stringify({ event: "answers", team, email }));
