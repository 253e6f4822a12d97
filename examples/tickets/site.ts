/**
 * Bundles and serves the page. Any bundler and any web server could do this instead. It also stands
 * in for an identity provider, but signs anyone in under any name.
 *
 * Optional arguments: the port, then the URLs of the gateways.
 */
import { exportJWK, generateKeyPair, SignJWT } from "jose";

const here = import.meta.dirname!;
const [port = "8000", ...given] = Deno.args;
const gateways = given.length ? given : [8080, 8081, 8082].map((it) => `http://127.0.0.1:${it}`);

const bundle = new Deno.Command(Deno.execPath(), {
  args: ["bundle", "--quiet", "--minify", "--platform=browser", "page.ts"],
  cwd: here,
  stderr: "inherit",
}).outputSync();
if (!bundle.success) Deno.exit(1);
const html = Deno.readTextFileSync(`${here}/index.html`).replace(
  "GATEWAYS",
  JSON.stringify(gateways),
);

const { publicKey, privateKey } = await generateKeyPair("ES256");
const keys = [await exportJWK(publicKey)];

function tokenOf(user: string): Promise<string> {
  return new SignJWT({ iss: "tickets", aud: "shop", sub: user })
    .setProtectedHeader({ alg: "ES256" })
    .setExpirationTime("1h")
    .sign(privateKey);
}

Deno.serve({ hostname: "127.0.0.1", port: Number(port) }, async ({ url }): Promise<Response> => {
  const { pathname, searchParams } = new URL(url);
  switch (pathname) {
    case "/keys":
      return Response.json({ keys });
    case "/token":
      return new Response(await tokenOf(searchParams.get("user") ?? ""));
    case "/page.js":
      return new Response(bundle.stdout, { headers: { "content-type": "text/javascript" } });
    default:
      return new Response(html, { headers: { "content-type": "text/html" } });
  }
});
