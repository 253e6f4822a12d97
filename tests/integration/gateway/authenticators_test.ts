// The application's authenticators: their rechecks, their rate, and the tokens that reach them.
import { client } from "@mycnet/client";
import assert from "node:assert/strict";
import { exportJWK, generateKeyPair, SignJWT } from "jose";
import { z } from "zod";
import { defineService, MycnetError } from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";
import { openShop, type shop, token } from "./shop.ts";

const news = defineService("news", {
  version: 1,
  methods: {
    follow: { input: z.void(), stream: z.int() },
    claims: { input: z.void(), output: z.unknown() },
  },
});

/** Publishes a stream that yields a number at each `publish`. */
async function openNews(config: object = {}) {
  const it = await openShop(
    { services: ["news", "shop"], recheckInterval: 100, ...config },
    () => {},
  );
  let next = Promise.withResolvers<number>();
  it.front.serve(news, {
    async *follow(_, { signal }) {
      const ended = new Promise<number>((resolve) => signal.onabort = () => resolve(-1));
      yield 0;
      while (!signal.aborted) yield await Promise.race([next.promise, ended]);
    },
    claims: (_, { client }) => ({ ...client.typedClaims }),
  }, { authorize: () => true });
  const publish = (value: number): void => {
    next.resolve(value);
    next = Promise.withResolvers();
  };
  const as = (options) => client<typeof news>(`${it.gateway.address}/services/news`, options);
  return Object.assign(it, { publish, as });
}

for (const webSocket of [false, true]) {
  Deno.test(`an authenticator's error holds a stream back (webSocket: ${webSocket})`, async () => {
    await using it = await openNews({ recheckInterval: 400 });
    let isDown = false;
    let failures = 0;
    it.gateway.use(() => {
      if (!isDown) return { name: "ada" };
      failures++;
      throw new Error("the database is down");
    });
    const items = it.as({ token: "ada", webSocket }).follow()[Symbol.asyncIterator]();
    await items.next();
    isDown = true;
    await waitFor("a failed recheck", () => failures > 0);
    it.publish(1);
    const item = items.next().then(({ value }) => ({ value, isDown }));
    const before = failures;
    await waitFor("another", () => failures > before);
    isDown = false;
    assert.deepEqual(await item, { value: 1, isDown: false });
    await items.return();
  });
}

Deno.test("a stream ends with a retryable error if its authenticator keeps throwing", async () => {
  await using it = await openNews();
  let failures = -1;
  it.gateway.use(() => {
    if (++failures > 0) throw new Error("the token has expired");
    return { name: "ada" };
  });
  const items = it.as({ token: "ada" }).follow(undefined, { signal: AbortSignal.timeout(3000) });
  await assert.rejects(Array.fromAsync(items), { code: "closed" });
  assert.equal(failures, 5);
});

Deno.test("a stream ends when its authenticator gives another answer, unless that has opted out", async () => {
  await using it = await openNews();
  const changes = {
    renamed: [() => ({ name: "eve" }), "unauthenticated"],
    expired: [() => ({ name: "expired", expiresAt: 1 }), "unauthenticated"],
    banned: [() => Promise.reject(new MycnetError("permission_denied", "no")), "permission_denied"],
    demoted: [() => ({ name: "demoted", claims: { admin: false } }), "closed"],
    narrowed: [() => ({ name: "narrowed", services: ["shop"] }), "closed"],
  };
  const runs = { ticket: 0, refreshed: 0 };
  let hasChanged = false;
  it.gateway.use(({ headers }) => {
    const name = headers.get("authorization").slice("Bearer ".length);
    if (name in runs) return { name, claims: { iat: ++runs[name] }, recheck: name !== "ticket" };
    return hasChanged ? changes[name][0]() : { name };
  });
  const open = async (token: string) => {
    const items = it.as({ token, webSocket: true }).follow()[Symbol.asyncIterator]();
    await items.next();
    return items;
  };
  const kept = [await open("ticket"), await open("refreshed")];
  const ended = await Promise.all(Object.keys(changes).map(open));
  hasChanged = true;
  const codes = await Promise.all(ended.map((items) => items.next().catch(({ code }) => code)));
  assert.deepEqual(codes, Object.values(changes).map(([, code]) => code));
  await waitFor("rechecks", () => runs.refreshed > 2);
  it.publish(1);
  for (const items of kept) assert.equal((await items.next()).value, 1);
  assert.equal(runs.ticket, 1);
  for (const items of kept) await items.return();
});

async function createIssuer(issuer: string) {
  const { publicKey, privateKey } = await generateKeyPair("ES256");
  const sign = (claims: object) =>
    new SignJWT({ iss: issuer, aud: "shop", sub: "ada", ...claims })
      .setProtectedHeader({ alg: "ES256" }).setExpirationTime("1h").sign(privateKey);
  return { jwt: { issuer, audience: "shop", keys: [await exportJWK(publicKey)] }, sign };
}

Deno.test("another issuer's token reaches the next authenticator, and a forged one does not", async () => {
  const [customers, staff] = await Promise.all(["customers", "staff"].map(createIssuer));
  await using it = await openNews({ jwt: { ...customers.jwt, claims: ["admin", "roles"] } });
  it.gateway.use(() => ({ name: "staff", claims: { isStaff: true } }));
  const claimsOf = (token: string) => it.as({ token }).claims();
  const claims = { admin: false, roles: ["admin-trainee"] };
  assert.deepEqual(await claimsOf(await customers.sign(claims)), claims);
  assert.deepEqual(await claimsOf(await staff.sign({})), { isStaff: true });
  assert.deepEqual(await claimsOf("key.with.dots"), { isStaff: true });
  const forged = await staff.sign({ iss: "customers" });
  await assert.rejects(claimsOf(forged), { code: "unauthenticated" });
});

Deno.test("failed authentications count against their address, and valid tokens still pass", async () => {
  const issuer = await createIssuer("customers");
  const rate = { perSecond: 0.001, burst: 3 };
  await using it = await openShop({ rate, proxies: 1, jwt: issuer.jwt, anonymous: ["shop/echo"] });
  let lookUps = 0;
  it.gateway.use(({ headers }) => {
    lookUps++;
    if (headers.has("x-throw")) throw new MycnetError("unauthenticated", "revoked");
    return undefined;
  });
  const codeOf = (address: string, options) => {
    const headers = { "x-forwarded-for": address, ...options.headers };
    const { echo } = client<typeof shop>(it.url, { ...options, headers, attempts: 1 });
    return echo("answered").catch(({ code }) => code);
  };
  const failures = [
    [{ token: "revoked" }, "unauthenticated", 3],
    [{ headers: { "x-throw": "1" } }, "unauthenticated", 3],
    [{ token: await issuer.sign({ aud: "other" }) }, "unauthenticated", 0],
    [{ headers: { "x-api-key": "revoked" } }, "answered", 3],
  ] as const;
  for (const [at, [options, code, expectedLookUps]] of failures.entries()) {
    lookUps = 0;
    const codes = [];
    for (let sent = 0; sent < 5; sent++) codes.push(await codeOf(`192.0.2.${at}`, options));
    assert.deepEqual(codes, [code, code, code, "rate_limited", "rate_limited"]);
    assert.equal(lookUps, expectedLookUps);
  }
  assert.equal(await codeOf("192.0.2.0", { token }), "answered");
  assert.equal(await codeOf("192.0.2.0", { token: await issuer.sign({}) }), "answered");
});
