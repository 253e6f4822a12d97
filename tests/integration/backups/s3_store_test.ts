// The S3 client against a real store, directly and through a proxy that breaks connections.
import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import { downloadObject } from "../../../plugins/shared/backup/s3/download.ts";
import { listObjects, listUploads } from "../../../plugins/shared/backup/s3/listing.ts";
import { parseS3Url } from "../../../plugins/shared/backup/s3/location.ts";
import { uploadObject } from "../../../plugins/shared/backup/s3/upload.ts";
import { serverTest } from "../../conformance/discovery.ts";
import { s3Client, s3Keys, seaweedfs, startSeaweedfs } from "../../harness/seaweedfs.ts";

const mib = 1024 * 1024;
const { signal } = new AbortController();

async function* chunks(bytes: Uint8Array, failure?: Error): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += 300_001) yield bytes.subarray(at, at + 300_001);
  if (failure) throw failure;
}

async function digest(source: AsyncIterable<Uint8Array>): Promise<string> {
  const hash = createHash("sha256");
  for await (const chunk of source) hash.update(chunk);
  return hash.digest("hex");
}

/** A TCP proxy that closes a connection each time that `limit` more bytes have passed. */
function breakingProxy(endpoint: string, limit: number) {
  const listener = Deno.listen({ hostname: "127.0.0.1", port: 0 });
  const state = { passed: 0, breaks: 0 };
  const counter = () =>
    new TransformStream<Uint8Array, Uint8Array>({
      transform(chunk, controller) {
        state.passed += chunk.length;
        if (state.passed < (state.breaks + 1) * limit) return controller.enqueue(chunk);
        state.breaks++;
        throw new Error("broken on purpose");
      },
    });
  const relay = async (near: Deno.Conn) => {
    const far = await Deno.connect({ hostname: "127.0.0.1", port: Number(new URL(endpoint).port) });
    await Promise.allSettled([
      near.readable.pipeThrough(counter()).pipeTo(far.writable),
      far.readable.pipeThrough(counter()).pipeTo(near.writable),
    ]);
  };
  const serving = Array.fromAsync(listener, (near) => ({ done: relay(near) }));
  return {
    state,
    endpoint: `http://127.0.0.1:${listener.addr.port}`,
    async [Symbol.asyncDispose]() {
      listener.close();
      await Promise.all((await serving).map((it) => it.done));
    },
  };
}

serverTest(seaweedfs, "objects of any size and name come back unchanged", async () => {
  await using store = await startSeaweedfs();
  const { client } = store;
  const prefix = "s3://backups/a b+c&<d>%41'(é)*?#=/";
  const sizes = [0, 1, 5 * mib, 5 * mib + 1, 10 * mib];
  for (const size of sizes) {
    const bytes = randomBytes(size);
    const location = parseS3Url(`${prefix}${size} +&%2F.backup`);
    await uploadObject(client, location, chunks(bytes), signal);
    const stored = await digest(downloadObject(client, location, signal));
    assert.equal(stored, await digest(chunks(bytes)));
  }
  const listed = await Array.fromAsync(listObjects(client, parseS3Url(prefix), signal));
  assert.deepEqual(
    listed.sort((a, b) => a.bytes - b.bytes).map((it) => `s3://backups/${it.key}`),
    sizes.map((size) => `${prefix}${size} +&%2F.backup`),
  );

  const wrong = await s3Client(store.endpoint, { ...s3Keys, AWS_SECRET_ACCESS_KEY: "wrong-key" });
  await assert.rejects(digest(downloadObject(wrong, listed[1], signal)), {
    code: "permission_denied",
    message: /SignatureDoesNotMatch/,
  });
});

serverTest(seaweedfs, "a failed or cancelled upload leaves the object, and no parts", async () => {
  await using store = await startSeaweedfs();
  const { client } = store;
  await store.put("s3://backups/shop.backup", "good");
  const location = parseS3Url("s3://backups/shop.backup");
  const uploads = () => Array.fromAsync(listUploads(client, location, signal));
  for (const size of [10, 11 * mib]) {
    const source = chunks(randomBytes(size), new Error("the node died"));
    await assert.rejects(uploadObject(client, location, source, signal), /the node died/);
  }
  const cancel = new AbortController();
  async function* cancelled() {
    yield* chunks(randomBytes(6 * mib));
    assert.equal((await uploads()).length, 1);
    cancel.abort(new Error("cancelled"));
  }
  await assert.rejects(uploadObject(client, location, cancelled(), cancel.signal), /cancelled/);
  assert.deepEqual(await uploads(), []);
  assert.equal(
    (await client.send({ action: "read", method: "GET", location, signal })).text,
    "good",
  );
});

serverTest(seaweedfs, "uploads and downloads survive broken connections", async () => {
  await using store = await startSeaweedfs();
  await using proxy = breakingProxy(store.endpoint, 7 * mib);
  const client = await s3Client(proxy.endpoint);
  const location = parseS3Url("s3://backups/shop.backup");
  const bytes = randomBytes(22 * mib);
  await uploadObject(client, location, chunks(bytes), signal);
  const uploadBreaks = proxy.state.breaks;
  assert.equal(await digest(downloadObject(client, location, signal)), await digest(chunks(bytes)));
  assert.ok(uploadBreaks >= 3 && proxy.state.breaks >= uploadBreaks + 3);

  const download = downloadObject(client, location, signal);
  await download.next();
  await uploadObject(store.client, location, chunks(randomBytes(22 * mib)), signal);
  await assert.rejects(digest(download), { code: "conflict", message: /412/ });
});

serverTest(seaweedfs, "a listing has all of its pages", async () => {
  await using store = await startSeaweedfs();
  const keys = Array.from({ length: 1005 }, (_, at) => `many/a&b +${1000 + at}`);
  for (const key of keys) await store.put(`s3://backups/${key}`, "");
  await store.put("s3://backups/many/deeper/other", "");
  const listed = listObjects(store.client, parseS3Url("s3://backups/many/"), signal);
  assert.deepEqual(await Array.fromAsync(listed, (it) => it.key), keys);
});
