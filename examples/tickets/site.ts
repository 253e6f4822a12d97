/**
 * Bundles and serves the page. Any bundler and any web server could do this instead.
 *
 * Optional arguments: the port, then the URLs of the gateways.
 */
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

Deno.serve(
  { hostname: "127.0.0.1", port: Number(port) },
  ({ url }): Response =>
    url.endsWith("/page.js")
      ? new Response(bundle.stdout, { headers: { "content-type": "text/javascript" } })
      : new Response(html, { headers: { "content-type": "text/html" } }),
);
