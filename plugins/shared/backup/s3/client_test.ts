// The responses that S3 documents, and that a healthy store does not send.
import assert from "node:assert/strict";
import { createHost } from "../../../../core/kernel/real_host.ts";
import { S3Client, type S3Request } from "./client.ts";
import { s3Config } from "./config.ts";
import { downloadObject } from "./download.ts";
import { listObjects, listUploads } from "./listing.ts";
import { uploadObject } from "./upload.ts";

const { signal } = new AbortController();
const location = { bucket: "shop", key: "a.backup" };
const get: S3Request = { action: "read", method: "GET", location, signal };
const env: Record<string, string> = {
  AWS_ACCESS_KEY_ID: "the-key-id",
  AWS_SECRET_ACCESS_KEY: "the-secret",
  AWS_SESSION_TOKEN: "the-token",
};
const completed = "<CompleteMultipartUploadResult><Key>a</Key></CompleteMultipartUploadResult>";

const refusal = (status: number, code: string, message = "") =>
  new Response(`<Error><Code>${code}</Code><Message>${message}</Message></Error>`, { status });

interface Seen {
  readonly method: string;
  readonly query: URLSearchParams;
  readonly headers: Headers;
  readonly body: string;
}

/** Starts a store that answers as told, and a client with parts of 4 bytes that does not sleep. */
async function start(
  answer: (request: Seen, seen: Seen[]) => Response | Promise<Response>,
  { provider, ...settings } = {},
) {
  const seen: Seen[] = [];
  const server = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, async (request) => {
    const { method, headers, url } = request;
    seen.push({ method, headers, query: new URL(url).searchParams, body: await request.text() });
    return await answer(seen.at(-1)!, seen);
  });
  const waits: number[] = [];
  const sleep = (ms: number) => Promise.resolve(void waits.push(ms));
  const host = Object.assign(createHost({ log() {} }), { sleep });
  const config = s3Config.parse({ endpoint: `http://127.0.0.1:${server.addr.port}`, ...settings });
  const client = await S3Client.open({
    host,
    config,
    env: (it) => env[it],
    baseDir: "/",
    provider,
  });
  Object.assign(client, { partBytes: 4 });
  const upload = (bytes: number) =>
    uploadObject(client, location, ReadableStream.from([new Uint8Array(bytes)]), signal);
  return { client, host, seen, waits, upload, [Symbol.asyncDispose]: () => server.shutdown() };
}

/** Answers the requests of an upload, with `completions` in turn for the last one. */
function multipart(completions: Response[], storedMark?: string) {
  return ({ method, query }: Seen, [create]: Seen[]): Response => {
    if (query.has("uploads")) return new Response("<UploadId>a&amp;b+c</UploadId>");
    if (method === "PUT") return new Response(null, { headers: { etag: '"<&>"' } });
    if (method === "POST") return completions.shift()!;
    const header = "x-amz-meta-mycnet-upload";
    return new Response(null, { headers: { [header]: storedMark ?? create.headers.get(header)! } });
  };
}

Deno.test("a transient error is retried five times with backoff, and a refusal never", async () => {
  await using busy = await start(() => refusal(503, "SlowDown"));
  await assert.rejects(busy.client.send(get), { code: "unavailable", message: /503 SlowDown/ });
  assert.equal(busy.seen.length, 6);
  assert.ok(busy.waits[0] <= 500 && busy.waits[4] >= 4000);

  await using denying = await start(() => refusal(403, "AccessDenied", Object.values(env).join()));
  await assert.rejects(denying.client.send(get), {
    code: "permission_denied",
    message: "cannot read s3://shop/a.backup: the store at s3.endpoint answered 403 " +
      "AccessDenied: (hidden),(hidden),(hidden)",
  });
  const [{ headers }, ...retries] = denying.seen;
  assert.deepEqual(retries, []);
  assert.equal(headers.get("x-amz-security-token"), "the-token");
  assert.match(headers.get("authorization")!, /SignedHeaders=[^,]*x-amz-security-token/);
});

Deno.test("a redirect is not followed, and names the bucket's region", async () => {
  const headers = { "location": "/elsewhere", "x-amz-bucket-region": "eu-west-1" };
  await using it = await start(() => new Response(null, { status: 301, headers }));
  await assert.rejects(it.client.send(get), { remedy: /s3.region to eu-west-1/ });
  assert.equal(it.seen.length, 1);
});

Deno.test("an error or a cut-off body in a 200 response does not complete an upload", async () => {
  const completions = [refusal(200, "InternalError"), new Response("  "), new Response(completed)];
  await using it = await start(multipart(completions));
  await it.upload(9);
  assert.deepEqual(completions, []);
  const { query, body } = it.seen.at(-1)!;
  assert.equal(query.get("uploadId"), "a&b+c");
  assert.match(body, /<PartNumber>3<\/PartNumber><ETag>"&lt;&amp;&gt;"<\/ETag><\/Part><\/Comp/);

  await using refusing = await start(multipart([refusal(200, "InvalidPart")]));
  await assert.rejects(refusing.upload(9), /200 InvalidPart/);
  assert.equal(refusing.seen.at(-1)!.method, "DELETE");
});

Deno.test("an upload whose last response was lost succeeds only if the object is its own", async () => {
  const lost = () => [new Response(null, { status: 504 }), refusal(404, "NoSuchUpload")];
  await using own = await start(multipart(lost()));
  await own.upload(9);
  await using other = await start(multipart(lost(), "another upload"));
  await assert.rejects(other.upload(9), /NoSuchUpload/);
});

Deno.test("an upload is aborted before its 10,001st part", async () => {
  await using it = await start(multipart([]));
  const sent: S3Request[] = [];
  it.client.send = (request) => {
    sent.push(request);
    return Promise.resolve({ headers: new Headers({ etag: "e" }), text: "<UploadId>u</UploadId>" });
  };
  await assert.rejects(it.upload(40_001), { code: "too_large", remedy: /partSizeMiB/ });
  assert.equal(sent.at(-2)!.query!.partNumber, "10000");
  assert.equal(sent.at(-1)!.method, "DELETE");
});

Deno.test("a stalled download resumes, but not with a store that ignores the range", async () => {
  for (const honoursRange of [true, false]) {
    await using it = await start(({ headers }) => {
      if (headers.has("range") && honoursRange) {
        const rest = { "etag": '"1"', "content-range": "bytes 2-3/4" };
        return new Response("cd", { status: 206, headers: rest });
      }
      const body = new ReadableStream({ start: (it) => it.enqueue(Uint8Array.of(97, 98)) });
      return new Response(body, { headers: { etag: '"1"' } });
    });
    const download = downloadObject(it.client, location, signal);
    await download.next();
    // Only the next wait, that for the stalled body, times out.
    const after = it.host.after;
    it.host.after = (_ms, run) => {
      it.host.after = after;
      return it.host.after(0, run);
    };
    const rest = new Response(ReadableStream.from(download)).text();
    if (honoursRange) assert.equal(await rest, "cd");
    else await assert.rejects(rest, /cannot resume/);
    const { headers } = it.seen[1];
    assert.deepEqual([headers.get("range"), headers.get("if-match")], ["bytes=2-", '"1"']);
  }
});

Deno.test("a listing follows its markers, and ends even if the store's pages do not", async () => {
  const page = (root: string, markers: string, isTruncated: boolean) =>
    new Response(
      `<${root} xmlns="x"><IsTruncated>${isTruncated}</IsTruncated>${markers}` +
        `<Upload><Key>k</Key><UploadId>u</UploadId></Upload></${root}>`,
    );
  const markers =
    "<NextKeyMarker>a&amp;b</NextKeyMarker><NextUploadIdMarker>u</NextUploadIdMarker>";
  await using it = await start((_, seen) =>
    page("ListMultipartUploadsResult", markers, seen.length === 1)
  );
  assert.equal((await Array.fromAsync(listUploads(it.client, location, signal))).length, 2);
  assert.match(`${it.seen[1].query}`, /key-marker=a%26b&upload-id-marker=u/);

  const token = (it: number) => `<NextContinuationToken>${it}</NextContinuationToken>`;
  await using stuck = await start(() => page("ListBucketResult", token(1), true));
  await assert.rejects(
    Array.fromAsync(listObjects(stuck.client, location, signal)),
    /no next page/,
  );
  await using endless = await start((_, seen) =>
    page("ListBucketResult", token(seen.length), true)
  );
  await assert.rejects(Array.fromAsync(listObjects(endless.client, location, signal)), {
    code: "too_large",
  });
});

Deno.test("only the requests that create an object ask for encryption", async () => {
  const settings = { serverSideEncryption: "aws:kms", kmsKeyId: "alias/shop" };
  await using it = await start(multipart([new Response(completed)]), settings);
  await it.upload(8);
  await it.upload(1);
  const sent = (name) => it.seen.map(({ headers }) => headers.get(`x-amz-server-side-${name}`));
  assert.deepEqual(sent("encryption"), ["aws:kms", null, null, null, "aws:kms"]);
  assert.equal(sent("encryption-aws-kms-key-id")[0], "alias/shop");
  assert.match(it.seen[0].headers.get("authorization"), /x-amz-server-side-encryption/);
});

Deno.test("a provider is asked again after a failure, and before its keys expire", async () => {
  const keys = (sessionToken, minutes) => ({
    accessKeyId: "a",
    secretAccessKey: "s",
    sessionToken,
    expiration: new Date(Date.now() + minutes * 60_000),
  });
  const answers = [undefined, keys("old", 4), keys("new", 60)];
  const provider = () => answers.shift() ?? Promise.reject(new Error("down"));
  await using it = await start(() => new Response(), { provider });
  for (let count = 0; count < 3; count++) await it.client.send(get);
  assert.deepEqual(it.seen.map(({ headers }) => headers.get("x-amz-security-token")), [
    "old",
    "new",
    "new",
  ]);
});
