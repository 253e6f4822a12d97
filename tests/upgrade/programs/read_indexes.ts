/** Opens folders that write_indexes.ts filled, or restores their backups. */
import { backups } from "../../../core/contracts/backups.ts";
import { codeOf } from "../../../mod.ts";
import { account } from "./accounts.ts";
import { startNode } from "./fixture_node.ts";
import { hostUsers, signup, user } from "./indexes.ts";
import { readEach } from "./read_each.ts";

await readEach(async (folder, backup) => {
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
  return { teams, emails, run, restored };
});
