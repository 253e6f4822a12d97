// What a real API server says of the printed manifest. No pod runs here.
import assert from "node:assert/strict";
import { KubeApiServer, kubeMissing, kubeTest } from "../../harness/kube_apiserver.ts";
import { outputOf, rootPath, startMycnet, tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";

const restricted = {
  "pod-security.kubernetes.io/enforce": "restricted",
  "pod-security.kubernetes.io/warn": "restricted",
};

kubeTest("the API server accepts the manifest", kubeMissing(), async (t) => {
  await using folder = await tempFolder();
  await using server = await KubeApiServer.start();
  const plugins = { "public-gateway": { bindAddress: "0.0.0.0:8080", insecure: true } };
  await Deno.writeTextFile(`${folder.path}/deno.json`, JSON.stringify({ mycnet: { plugins } }));
  const print = (namespace: string, ...flags: string[]) =>
    outputOf(startMycnet(
      [
        "manifest",
        "kubernetes",
        "--image",
        "shop:1",
        "-n",
        namespace,
        "--storage-class",
        "fast",
        ...flags,
      ],
      { cwd: folder.path },
    ));
  const apply = (manifest: string, ...flags: string[]) =>
    server.kubectl(["apply", "--validate=strict", "--filename=-", ...flags], manifest);
  const manifests = { one: await print("one"), "0123": await print("0123") };

  await t.step("twice, with strict validation and no warning from `restricted`", async () => {
    for (const [namespace, manifest] of Object.entries(manifests)) {
      await server.createNamespace(namespace, restricted);
      const { stdout, stderr } = await apply(manifest);
      assert.equal(stderr, "");
      assert.deepEqual(stdout.trim().split("\n").filter((it) => !it.endsWith(" created")), []);
    }
    const weakened = manifests.one.replaceAll("runAsNonRoot: true", "runAsNonRoot: false");
    assert.match((await apply(weakened, "--dry-run=server")).stderr, /violate PodSecurity/);
  });

  await t.step("with the settings for either mesh", async () => {
    const applied = async (mesh: string) => {
      await server.createNamespace(mesh, restricted);
      assert.equal((await apply(await print(mesh, "--mesh", mesh))).stderr, "");
      const path = `/apis/apps/v1/namespaces/${mesh}/deployments/mycnet-worker`;
      const service = await server.request("GET", `/api/v1/namespaces/${mesh}/services/mycnet`);
      return { pod: (await server.request("GET", path)).spec.template.metadata, service };
    };
    const istio = await applied("istio");
    assert.equal(istio.pod.annotations["sidecar.istio.io/nativeSidecar"], "true");
    assert.deepEqual(
      istio.service.spec.ports.map((it) => `${it.port} ${it.appProtocol}`),
      ["7000 tcp", "7946 tcp"],
    );
    const linkerd = await applied("linkerd");
    for (const { annotations } of [linkerd.pod, linkerd.service.metadata]) {
      assert.equal(annotations["config.linkerd.io/opaque-ports"], "7000,7946");
    }
  });

  await t.step("again, without touching the CA or the number of workers", async () => {
    const written = {
      "/api/v1/namespaces/one/secrets/mycnet-ca": { data: { key: "a2V5" } },
      "/api/v1/namespaces/one/configmaps/mycnet-ca": { data: { ca: "pem" } },
    };
    const deployment = "/apis/apps/v1/namespaces/one/deployments/mycnet-worker";
    for (const [path, patch] of Object.entries(written)) await server.request("PATCH", path, patch);
    await server.request("PATCH", deployment, { spec: { replicas: 7 } });
    await apply(manifests.one);
    await apply(manifests.one, "--server-side", "--force-conflicts");
    for (const [path, { data }] of Object.entries(written)) {
      assert.deepEqual((await server.request("GET", path)).data, data);
    }
    assert.equal((await server.request("GET", deployment)).spec.replicas, 7);
  });

  await t.step("and lets only sclerotia read the CA's key or review tokens", async () => {
    const may = async (account: string, resourceAttributes: object) => {
      const spec = { user: `system:serviceaccount:one:mycnet-${account}`, resourceAttributes };
      const path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
      return (await server.request("POST", path, { spec })).status.allowed;
    };
    const key = { namespace: "one", resource: "secrets", name: "mycnet-ca", verb: "get" };
    const cases: [attributes: object, sclerotia: boolean, worker: boolean][] = [
      [key, true, false],
      [{ ...key, name: "another" }, false, false],
      [{ ...key, namespace: "0123" }, false, false],
      [{ ...key, name: "", verb: "list" }, false, false],
      [{ ...key, resource: "configmaps" }, true, true],
      [{ ...key, resource: "configmaps", verb: "update" }, true, false],
      [{ ...key, resource: "configmaps", name: "mycnet", verb: "update" }, false, false],
      [{ group: "authentication.k8s.io", resource: "tokenreviews", verb: "create" }, true, false],
    ];
    for (const [attributes, ...expected] of cases) {
      const allowed = [await may("sclerotia", attributes), await may("worker", attributes)];
      assert.deepEqual(allowed, expected, JSON.stringify(attributes));
    }
  });

  await t.step("the guide's backup of the CA survives an uninstall", () => restoresTheCa(server));
  await t.step("sclerotia can be scaled down only one at a time", () => limitsScaling(server));
});

/** Applies the manifest of the guide's cluster, which `apply` applies again with other flags. */
async function install(server: KubeApiServer, cwd: string, namespace: string, ...flags: string[]) {
  const apply = async (...flags: string[]) => {
    const args = ["manifest", "kubernetes", "--image", "shop:1", "--name", "shop"];
    const manifest = await outputOf(startMycnet([...args, "-n", namespace, ...flags], { cwd }));
    await server.kubectl(["apply", "--filename=-"], manifest);
    return manifest;
  };
  return { apply, manifest: await apply(...flags) };
}

/** The arguments of the kubectl command in the guide that starts with these words. */
async function guideCommand(start: string): Promise<string[]> {
  const guide = await Deno.readTextFile(`${rootPath}docs/operations/kubernetes.md`);
  const [, line] = new RegExp(`^kubectl (${start}[^>\\n]*)`, "m").exec(guide)!;
  return line.trim().split(" ").map((it) => it.replaceAll("'", ""));
}

async function restoresTheCa(server: KubeApiServer): Promise<void> {
  await using folder = await tempFolder();
  const cwd = folder.path;
  const { apply, manifest } = await install(server, cwd, "default");
  const secret = "/api/v1/namespaces/default/secrets/shop-ca";
  const data = { "ca.key": "a2V5", "ca.pem": "cGVt" };
  await server.request("PATCH", secret, { data });
  const saved = await server.kubectl(await guideCommand("get secret"));
  await Deno.writeTextFile(`${cwd}/shop-ca.json`, saved.stdout);
  await server.kubectl(["delete", "--wait=false", "--filename=-"], manifest);
  await apply();
  const restore = await guideCommand("patch secret");
  await server.kubectl(restore.with(-1, `${cwd}/${restore.at(-1)}`));
  await apply();
  assert.deepEqual((await server.request("GET", secret)).data, data);
}

async function limitsScaling(server: KubeApiServer): Promise<void> {
  await using folder = await tempFolder();
  await server.createNamespace("seven");
  const { apply } = await install(server, folder.path, "seven", "--sclerotia", "7");
  const path = "/apis/apps/v1/namespaces/seven/statefulsets/shop-sclerotia";
  const scale = (replicas: number, query = "") =>
    server.request("PATCH", `${path}/scale${query}`, { spec: { replicas } });
  const running = (replicas: number) =>
    server.request("PATCH", `${path}/status`, { status: { replicas } });
  // No event says when the API server has loaded a new policy.
  await waitFor(
    "a refusal of 3 after 7",
    () => scale(3, "?dryRun=All").then(() => false, () => true),
  );
  const refusal = /can lose shards.*lower --sclerotia by one/;
  await running(7);
  await assert.rejects(apply("--sclerotia", "3"), refusal);
  await assert.rejects(scale(5), refusal);
  await apply("--sclerotia", "6");
  await assert.rejects(scale(5), refusal, "the seventh pod is still stopping");
  await running(6);
  for (const replicas of [5, 9, 0, 9]) await scale(replicas);
}
