// examples/tickets on three processes, through a deploy and a rollback under load, and its page.
import assert from "node:assert/strict";
import { client, sessions } from "../../../client/mod.ts";
import type { shop as shopService, show } from "../../../examples/tickets/v1.ts";
import { browserTest } from "../../harness/chromium.ts";
import { ask, running, type RunningProcess, TestCluster } from "../../harness/cluster.ts";
import { freePort } from "../../harness/ports.ts";
import { nodeArguments, rootPath, startDeno, startMycnet } from "../../harness/processes.ts";
import {
  Customers,
  deployAndRollBack,
  type Deployment,
  ids,
  type Version,
} from "../../harness/ticket_load.ts";
import { patienceMs, waitFor } from "../../harness/wait.ts";

const example = `${rootPath}examples/tickets`;

/** Starts the page's server, which also issues the tokens. */
async function startSite(gateway: string) {
  const port = freePort();
  const url = `http://127.0.0.1:${port}`;
  await using stack = new AsyncDisposableStack();
  stack.use(startDeno(["run", "-A", `${example}/site.ts`, `${port}`, `http://${gateway}`]));
  await waitFor("the site", async () => await (await fetch(url)).text());
  const settings = { origins: [url], jwt: { jwksUrl: `${url}/keys` } };
  const tokenOf = async (user: string): Promise<string> =>
    await (await fetch(`${url}/token?user=${user}`)).text();
  return Object.assign(stack.move(), { url, settings, tokenOf });
}

Deno.test("the ticket shop is deployed and rolled back with no failed call", async () => {
  await using cluster = await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));
  await using processes = new AsyncDisposableStack();
  const gateways = new Map(ids.map((id) => [id, `127.0.0.1:${freePort()}`]));
  await using site = await startSite(gateways.get("a")!);
  for (const [id, bindAddress] of gateways) {
    const gateway = { bindAddress, ...site.settings };
    await cluster.declare(id, ids, {
      node: { stateDir: cluster.stateDir },
      plugins: { greeter: undefined, swim: undefined, "public-gateway": gateway },
    });
  }

  /** The nodes to which a load balancer would send new calls. */
  const ready = new Map<string, RunningProcess>();
  async function start(id: string, version: Version): Promise<void> {
    const child = processes.use(startMycnet(
      [...nodeArguments, "--config", `${example}/mycnet.jsonc`, `${example}/v${version}.ts`],
      { env: { MYCNET_CONFIG_OVERLAY: cluster.configPath(id) } },
    ));
    ready.set(id, await running(child, cluster.stateDir));
  }
  let turn = 0;
  const url = (service: string): string =>
    `http://${gateways.get([...ready.keys()][turn++ % ready.size])}/services/${service}`;
  const shop: Deployment = {
    async call(version, method, input) {
      const token = await site.tokenOf(input.customer ?? "anyone");
      return await client(url("shop"), { attempts: 1, version, token })[method](input);
    },
    orders(customer) {
      const token = () => site.tokenOf(customer);
      return client<typeof shopService>(url("shop"), { attempts: 1, token }).orders({ customer });
    },
    map: (key) => sessions<typeof show>(url("show"), { attempts: 1 })(key).map(),
    async replace(id, version) {
      const { child } = ready.get(id)!;
      child.signal("SIGTERM");
      ready.delete(id);
      assert.equal((await child.ended()).code, 0, child.stderr.join("\n"));
      await start(id, version);
    },
    until: (what, condition) => waitFor(what, condition),
  };

  await Promise.all(ids.map((id) => start(id, 1)));
  await waitFor(
    "three Raft voters",
    async () => await (await ask(ready.get("a")!, "/api/v1/coordination")).json(),
    ({ voters }) => voters.length === 3,
  );
  using customers = new Customers(shop, 300);
  await deployAndRollBack(shop, customers);
  console.log(`${customers.calls} calls, of which ${customers.soldOut} were sold out`);
});

browserTest(
  "a purchase appears on another's seat map, but its order and its list are private",
  async (browser) => {
    await using cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
    const bindAddress = `127.0.0.1:${freePort()}`;
    await using site = await startSite(bindAddress);
    await cluster.declare("a", [], {
      node: { stateDir: cluster.stateDir },
      plugins: { greeter: undefined, "public-gateway": { bindAddress, ...site.settings } },
    });
    await using node = startMycnet(
      [...nodeArguments, "--config", `${example}/mycnet.jsonc`, `${example}/v2.ts`],
      { env: { MYCNET_CONFIG_OVERLAY: cluster.configPath("a") } },
    );
    await running(node, cluster.stateDir);
    const buyer = await browser.newPage();
    const watcher = await browser.newPage();
    for (const [user, page] of Object.entries({ ada: buyer, bob: watcher })) {
      page.setDefaultTimeout(patienceMs);
      await page.goto(`${site.url}/?user=${user}`);
    }

    // The first hold may be in the map that the watcher loads. Later changes can only be events.
    for (const seat of ["#A1", "#A2"]) {
      await buyer.click(seat);
      await watcher.waitForSelector(`${seat}.held`);
    }
    await watcher.click("#A2");
    await watcher.getByText("A2 is taken.").waitFor();
    await buyer.getByText("A2 is yours").waitFor();
    await buyer.click("#buy");
    await watcher.waitForSelector("#A2.sold");

    // Ada's second tab makes a purchase, which her first lists without a reload.
    await buyer.getByRole("link", { name: "A1, A2 for hamlet" }).waitFor();
    const secondTab = await browser.newPage();
    secondTab.setDefaultTimeout(patienceMs);
    await secondTab.goto(`${site.url}/?user=ada&show=macbeth`);
    await secondTab.click("#B1");
    await secondTab.getByText("B1 is yours").waitFor();
    await secondTab.click("#buy");
    await buyer.getByRole("link", { name: "B1 for macbeth" }).waitFor();
    assert.deepEqual(await buyer.locator("#orders li").allTextContents(), [
      "B1 for macbeth",
      "A1, A2 for hamlet",
    ]);
    assert.equal(await watcher.locator("#orders li").count(), 0);

    const bob = client<typeof shopService>(`http://${bindAddress}/services/shop`, {
      token: await site.tokenOf("bob"),
    });
    const refusal = { code: "permission_denied" };
    const listOfAda = bob.orders({ customer: "ada" })[Symbol.asyncIterator]();
    await assert.rejects(listOfAda.next(), refusal);
    await assert.rejects(bob.setEmail({ customer: "ada", email: "bob@example.com" }), refusal);

    for (
      const [page, email, outcome] of [
        [buyer, "ada@example.com", "Saved."],
        [watcher, "Ada@example.com", "Ada@example.com is taken."],
        [watcher, "bob@example.com", "Saved."],
      ] as const
    ) {
      await page.getByLabel("Email for receipts").fill(email);
      await page.getByRole("button", { name: "Save" }).click();
      await page.getByText(outcome).waitFor();
    }

    await buyer.getByRole("link", { name: "A1, A2 for hamlet" }).click();
    await buyer.getByText("Tickets: A1, A2").waitFor();
    await buyer.getByText("charging… booking…").waitFor();
    await watcher.goto(buyer.url());
    await watcher.locator("#tickets").getByText("jwt:bob may not call checkout/result").waitFor();
    await watcher.locator("#progress").getByText("jwt:bob may not call checkout/subscribe")
      .waitFor();
  },
);
