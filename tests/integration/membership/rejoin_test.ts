/** Joining gossip while the network of the advertised addresses is down, with real sockets. */
import { fileURLToPath } from "node:url";
import { Program } from "../../../bench/lib/program.ts";
import { lossMissing } from "../../harness/namespaces.ts";
import { TwoNetworks } from "../../harness/two_networks.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { waitFor } from "../../harness/wait.ts";

const program = fileURLToPath(new URL("./rejoin_node.ts", import.meta.url));

Deno.test({
  name: "a node joins gossip over the second network while the advertised one is cut",
  ignore: lossMissing() !== undefined,
  async fn() {
    const ids = ["ada", "bob"];
    await using network = await TwoNetworks.create(ids, [0, 1]);
    await using cluster = await TestCluster.create(ids.map((id) => ({ id })));
    const start = (id: string, plugins: object = {}): Promise<Program> => {
      const options = JSON.stringify({
        node: { id, stateDir: cluster.stateDir, bindAddress: "0.0.0.0:7000" },
        plugins: { admin: false, "http-gateway": false, raft: false, ...plugins },
      });
      const command = [Deno.execPath(), "run", "--allow-all", program, options];
      return Program.command(network.inside(id, command));
    };
    await network.cut(0);
    // Like a member that saw bob leave, ada does not look for bob.
    await using ada = await start("ada", { swim: { joinDiscovered: false } });
    await using bob = await start("bob", {
      static: { seeds: [`${network.address("ada", 1)}:7000`] },
      // Without discovery, bob cannot guess a working gossip address from the seed.
      swim: {
        join: [`${network.address("ada", 0)}:7946`],
        joinDiscovered: false,
        streamTimeout: "3s",
      },
    });
    for (const node of [ada, bob]) {
      await waitFor("two live members", () => node.ask<number>("alive"), (count) => count === 2);
    }
  },
});
