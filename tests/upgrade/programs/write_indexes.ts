/**
 * Fills a folder of bootstrap.ts with indexed sessions and a waiting run, and exits without a stop.
 * What the first node wrote is then in the database. The rest, with a restore, is in the journal.
 */
import { backups } from "../../../core/contracts/backups.ts";
import { waitFor } from "../../harness/wait.ts";
import { account } from "./accounts.ts";
import { setClock, startNode, writtenAt } from "./fixture_node.ts";
import { hostUsers, signup, signupSteps, user } from "./indexes.ts";

const [folder] = Deno.args;
setClock(writtenAt);
{
  await using node = await startNode(folder, "a");
  await hostUsers(node, "writer");
  await node.session(user, "ada").save({ email: "ada@example.com", team: "blue", rank: 3 });
  await node.session(user, "bob").save({ email: "former@example.com", team: "red", rank: 2 });
  await node.session(account, "restored").add(1);
  const run = await node.workflow(signup, "ada").start(null);
  await waitFor("the run to wait", run.get, (it) => it?.steps.length === signupSteps + 1);
}

const node = await startNode(folder, "a");
await hostUsers(node, "writer");
await node.session(user, "bob").save({ email: "bob@example.com", team: "blue", rank: 2 });
await node.session(user, "cleo").save({ email: "cleo@example.com", team: "blue", rank: 1 });
const backup = `${folder}/indexes.backup`;
await Deno.writeFile(backup, ReadableStream.from(node.get(backups).take()));
await node.session(account, "restored").add(1);
const onlyAccounts = { types: [account.name], overwrite: true };
await node.get(backups).restore(() => [Deno.readFileSync(backup)], onlyAccounts);
Deno.exit(0);
