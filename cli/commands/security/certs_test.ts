import assert from "node:assert/strict";
import { join } from "node:path";
import { nodePaths } from "../../../plugins/shared/storage/state_files.ts";
import { intermediateProblem } from "../../../plugins/shared/certificates/chain.ts";
import { parsePem } from "../../../plugins/shared/certificates/credentials.ts";
import { cli, FakeIo, inFolder } from "../../fakes.ts";
import { exitCodes } from "../../mod.ts";

async function run(folder: string, ...args: string[]) {
  const io = new FakeIo();
  io.cwd = folder;
  return await cli(args, io);
}

Deno.test("certs tells who is certified, until when and by whom, and what to do", async () => {
  await inFolder(async (folder) => {
    await run(folder, "init", "--cluster", "blue", "--nodes", "a:sclerotia,b:hyphae");
    const { code, out, err } = await run(folder, "certs");
    assert.equal(code, exitCodes.ok);
    assert.match(err, /^Showing only the certificates on this disk, because no node/);
    const lines = out.trim().split("\n").slice(1).map((it) => it.trim().replace(/ +20.*/, ""));
    assert.deepEqual(lines.map((it) => it.split(/ +/)), [
      ["root"],
      ["a", "authority", "root"],
      ["a", "certificate", "root"],
      ["b", "certificate", "root"],
    ]);
    const { certificates, advice } = JSON.parse((await run(folder, "certs", "--json")).out);
    assert.equal(certificates.length, 4);
    assert.deepEqual(advice, []);
  });
});

Deno.test("certs says where there is no cluster, and which commands make one", async () => {
  await inFolder(async (folder) => {
    const { code, out, err } = await run(folder, "certs");
    assert.deepEqual([code, out], [exitCodes.failed, ""]);
    assert.match(err, /\.mycnet contains no cluster\n.*mycnet init.*join/);
  });
});

Deno.test("a full node's authority is renewed by hand where the root is offline", async () => {
  await inFolder(async (root) => {
    await inFolder(async (folder) => {
      await run(root, "init", "--cluster", "blue", "--id", "a");
      await Deno.mkdir(join(folder, ".mycnet/nodes/a"), { recursive: true });
      for (const name of ["cluster.json", "ca.pem", "nodes/a/node.json", "nodes/a/cert.pem"]) {
        await Deno.copyFile(join(root, ".mycnet", name), join(folder, ".mycnet", name));
      }
      const { out } = await run(folder, "certs");
      assert.match(out, /a cannot issue certificates yet.*certs request --node a > a\.csr/);

      const request = await run(folder, "certs", "request");
      await Deno.writeTextFile(join(root, "a.csr"), request.out);
      const elsewhere = await run(folder, "certs", "sign", join(root, "a.csr"));
      assert.match(elsewhere.err, /ca\.key is missing/);
      const signed = await run(root, "certs", "sign", "a.csr");
      assert.equal(signed.code, exitCodes.ok, signed.err);
      const { intermediate, intermediateKey } = nodePaths(join(folder, ".mycnet"), "a");
      await Deno.writeTextFile(intermediate, signed.out);
      const [certificate] = parsePem(signed.out, "it");
      const roots = parsePem(await Deno.readTextFile(join(root, ".mycnet/ca.pem")), "ca.pem");
      assert.equal(intermediateProblem(certificate!, roots, Date.now()), undefined);
      assert.equal((await Deno.stat(intermediateKey)).mode! & 0o777, 0o600);
      assert.doesNotMatch((await run(folder, "certs")).out, /cannot issue/i);
    });
  });
});

Deno.test("the root signs for full nodes of its cluster alone", async () => {
  await inFolder(async (ours) => {
    await inFolder(async (theirs) => {
      await run(ours, "init", "--cluster", "blue", "--id", "a");
      await run(theirs, "init", "--cluster", "red", "--id", "a");
      const { out } = await run(theirs, "certs", "request");
      const file = join(ours, "a.csr");
      await Deno.writeTextFile(file, out);
      const foreign = await run(ours, "certs", "sign", file);
      assert.match(
        foreign.err,
        /spiffe:\/\/red\/sclerotia\/a is not a full node of cluster "blue"/,
      );
      await Deno.writeTextFile(file, out.replace("\nM", "\nN"));
      assert.match(
        (await run(ours, "certs", "sign", file)).err,
        /it was not created by `mycnet certs request`/,
      );
    });
  });
});
