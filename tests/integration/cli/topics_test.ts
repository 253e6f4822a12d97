// `mycnet topics` against real nodes.
import assert from "node:assert/strict";
import { z } from "zod";
import { cli, FakeIo } from "../../../cli/fakes.ts";
import { defineTopic } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { printed, token } from "./coordinated.ts";

const reading = defineTopic("reading.{site}.{device}", z.object({ at: z.date() }));

clusterTest("the command line and programs hear each other's values", async () => {
  await using folder = await tempFolder();
  const admin = { bindAddress: "127.0.0.1:0", token };
  await using cluster = await createTestCluster(2, {
    node: (index) => index === 0 ? { node: { stateDir: folder.path }, plugins: { admin } } : {},
  });
  const [asked, other] = cluster.nodes;
  const variables = { MYCNET_ADMIN: asked.adminAddress, MYCNET_TOKEN: token };
  const terminal = () => Object.assign(new FakeIo(), { variables });

  const heard = Promise.withResolvers();
  await other.subscribe(reading, {}, (value, { params }) => heard.resolve([value, params]));
  const json = '{"at":{"$date":"1970-01-01T00:00:00.005Z"}}';
  const publish = ["topics", "publish", reading.name, json, "--param", "site=a&b"];
  assert.match((await cli(publish, terminal())).err, /params\.device is missing/);
  assert.equal((await cli([...publish, "--param", "device=d7"], terminal())).code, 0);
  assert.deepEqual(await heard.promise, [{ at: new Date(5) }, { site: "a&b", device: "d7" }]);

  const io = terminal();
  const listening = printed(io.stderr, /Listening/);
  const ended = cli(["topics", "listen", reading.name, "--param", "site=a&b", "--count", "1"], io);
  await listening;
  await other.publish(reading, { site: "other", device: "d1" }, { at: new Date(1) });
  await other.publish(reading, { site: "a&b", device: "d2" }, { at: new Date(5) });
  assert.equal((await ended).out, `${other.id} {"site":"a&b","device":"d2"} ${json}\n`);
  const subscriptions = () => asked.metrics().communication.topic_subscriptions;
  await waitFor("the end of the subscription", subscriptions, (it) => it === 0);
});
