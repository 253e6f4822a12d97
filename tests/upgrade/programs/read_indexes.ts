/**
 * Opens the folder that write_indexes.ts filled, and prints what it holds as one line of JSON. With
 * a backup as the second argument, it creates a cluster in
 * the folder instead, and restores that.
 */
import { backups } from "../../../core/contracts/backups.ts";
import { codeOf } from "../../../mod.ts";
import { account } from "./accounts.ts";
import { setClock, startNode, writtenAt } from "./fixture_node.ts";
import { hostUsers, signup, user } from "./indexes.ts";

const [folder, backup] = Deno.args;
if (backup !== undefined) await import("./bootstrap.ts");
setClock(writtenAt + 3_600_000);
await using node = await startNode(folder, "a");
await hostUsers(node, "reader");
if (backup !== undefined) await node.get(backups).restore(() => [Deno.readFileSync(backup)]);
const wait = { timeout: "60s" };

const teams: Record<string, string[]> = {};
for (const team of ["blue", "red"]) {
  const { items } = await node.sessions(user).index("byTeam", { team }).page(wait);
  teams[team] = items.map((it) => it.key);
}
const emails: Record<string, unknown> = {};
for (const name of ["ada", "cleo", "former"]) {
  const profile = { email: `${name}@example.com`, team: "green", rank: 0 };
  emails[name] = await node.session(user, "dan").save(profile, wait).then(() => "free", codeOf);
}
await node.workflow(signup, "ada").signal("confirm", "confirmed");
const run = await node.workflow(signup, "ada").result(wait);
const restored = await node.session(account, "restored").balance();
console.log(JSON.stringify({ event: "contents", contents: { teams, emails, run, restored } }));
