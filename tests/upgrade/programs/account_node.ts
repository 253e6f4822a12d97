/**
 * A node that hosts accounts. Its argument is its configuration file. For each line of input, it moves
 * one unit round all accounts, adds one to each, and prints an event of that name with their balances.
 */
import { createInterface } from "node:readline";
import process from "node:process";
import { createNode } from "../../../mod.ts";
import { account, hostAccounts, transfer } from "./accounts.ts";

const node = await createNode({ config: Deno.args[0] });
hostAccounts(node);
node.closed.then(() => Deno.exit());
console.log(JSON.stringify({ event: "started" }));
for await (const event of createInterface({ input: process.stdin })) {
  const keys = [..."abcdefgh"];
  for (const [at, key] of keys.entries()) await transfer(node, key, keys.at(at - 1)!);
  const add = (key: string) => node.session(account, key).add(1, { timeout: "80s" });
  console.log(JSON.stringify({ event, balances: await Promise.all(keys.map(add)) }));
}
await node.stop();
