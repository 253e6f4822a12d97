/**
 * "Join machines" in docs/operations/clustering.md, command by command, on three machines that share
 * neither names nor files: nothing is carried from one to another but tokens.
 */
import assert from "node:assert/strict";
import { logged } from "../../harness/cluster.ts";
import { Namespaces, namespacesMissing } from "../../harness/namespaces.ts";
import {
  Child,
  nodeArguments,
  rootPath,
  started,
  taskPermissions,
  tempFolder,
} from "../../harness/processes.ts";

const missing = namespacesMissing();
if (missing !== undefined) {
  console.error(`The test of machines that join cannot run here: ${missing}`);
}
const ignore = missing !== undefined && Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";

/** A machine with a folder of its own. */
class Machine implements AsyncDisposable {
  readonly #undo = new AsyncDisposableStack();
  readonly #network: Namespaces;
  readonly #name: string;
  #folder = "";

  constructor(network: Namespaces, name: string) {
    this.#network = network;
    this.#name = name;
  }

  async start(): Promise<this> {
    this.#folder = this.#undo.use(await tempFolder()).path;
    return this;
  }

  /** Begins a command of `mycnet`. */
  begin(...words: string[]): Child {
    const program = ["run", "--quiet", ...taskPermissions("demo"), `${rootPath}mod.ts`];
    const inside = this.#network.inside(this.#name, [Deno.execPath(), ...program, ...words]);
    return this.#undo.use(new Child(...inside, { cwd: this.#folder }));
  }

  /** Runs one to its end. */
  async run(...words: string[]): Promise<string> {
    const child = this.begin(...words);
    assert.equal((await child.ended()).code, 0, child.stderr.join("\n"));
    return child.stdout.join("\n");
  }

  /** Runs the node that was made here, with the service of the example. */
  async node(): Promise<Child> {
    const [node, ...rest] = nodeArguments;
    const child = this.begin(node!, `${rootPath}examples/app.ts`, ...rest);
    await started(child);
    return child;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#undo.disposeAsync();
  }
}

Deno.test({
  name: "two commands make a second machine a node, and the same two there a third",
  ignore,
  async fn() {
    await using undo = new AsyncDisposableStack();
    const names = ["a", "b", "c"];
    const network = undo.use(await Namespaces.create(names));
    const [a, b, c] = await Promise.all(
      names.map(async (name) => undo.use(await new Machine(network, name).start())),
    ) as [Machine, Machine, Machine];
    await a.run("init", "--id", "a");
    await a.node();
    const joining = async (by: Machine, machine: Machine, id: string) => {
      const command = (await by.run("invite")).split(" ");
      assert.equal(command.shift(), "mycnet");
      const said = await machine.run(...command, "--id", id);
      assert.match(said, new RegExp(`as ${id} \\(sclerotia\\)`));
      assert.match(said, new RegExp(`Other nodes reach it at ${network.address(id)}:7000`));
      return await machine.node();
    };
    const child = await joining(a, b, "b");
    // A full node certifies others, too, from a moment after its first link on.
    await logged({ child }, "Renewed certificate", { what: "authority" });
    await joining(b, c, "c");
    assert.match(await c.run("call", "greeter/hello", '"Ada"', "--target", "a"), /Hello, Ada/);
  },
});
