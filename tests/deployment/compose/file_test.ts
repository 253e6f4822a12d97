// What Compose itself says of the printed file. No container runs here.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { projectFiles } from "../../../cli/new/template.ts";
import { sayMissing } from "../../conformance/discovery.ts";
import { Child, outputOf, startMycnet, tempFolder } from "../../harness/processes.ts";

const hasCompose = Deno.env.get("PATH")!.split(":").some((it) =>
  existsSync(`${it}/docker-compose`)
);
if (!hasCompose) sayMissing("Docker Compose", "install docker-compose of conda-forge");
const ignore = !hasCompose && Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";

Deno.test("Compose accepts the file, whose volumes the image prepares", { ignore }, async () => {
  await using folder = await tempFolder();
  const cwd = folder.path;
  const plugins = { "public-gateway": { bindAddress: "0.0.0.0:8080", insecure: true } };
  await Deno.writeTextFile(`${cwd}/deno.json`, JSON.stringify({ mycnet: { plugins } }));
  const print = ["manifest", "compose", "--image", "shop:1", "--name", "shop"];
  await Deno.writeTextFile(`${cwd}/compose.yaml`, await outputOf(startMycnet(print, { cwd })));

  const compose = new Child("docker-compose", ["config", "--format", "json"], { cwd });
  const { name, services } = JSON.parse(await outputOf(compose));
  assert.deepEqual(compose.stderr, []);
  const { ports: [{ host_ip, published, target }], volumes } = services["sclerotia-0"];
  assert.deepEqual([name, host_ip, published, target], ["shop", "127.0.0.1", "8080", 8080]);
  assert.equal(services.worker.environment.MYCNET_SUPERVISED, "1");

  const dockerfile = projectFiles("shop", { npm: "*" }).Dockerfile.replaceAll("\\\n", "");
  const owned = /install --directory --owner app --mode 0700 (.*)/.exec(dockerfile)![1].split(/ +/);
  for (const { target } of volumes) assert.ok(owned.includes(target), target);
});
