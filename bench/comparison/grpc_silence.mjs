/**
 * What programs/silence.ts is, of grpc-js: as it comes, but for `round_robin`, without which one
 * server would get all calls.
 */
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";
import { argument, serveCommands } from "./serve.mjs";
import { steady } from "./open_loop_load.js";

const { role, addresses, timeoutMs } = argument;
const { [role]: bind, ...others } = addresses;
const file = fileURLToPath(new URL("./echo.proto", import.meta.url));
const { Echo } = grpc.loadPackageDefinition(loadSync(file));
if (role === "client") {
  const client = new Echo(`ipv4:${Object.values(others)}`, grpc.credentials.createInsecure(), {
    "grpc.service_config": JSON.stringify({ loadBalancingConfig: [{ round_robin: {} }] }),
  });
  const echo = promisify(client.echo.bind(client));
  const who = async () => String((await echo({}, { deadline: Date.now() + timeoutMs })).body);
  await serveCommands({ who, steady: (options) => steady(who, options) });
} else {
  const server = new grpc.Server();
  const name = { body: Buffer.from(role) };
  server.addService(Echo.service, { echo: (_, reply) => reply(null, name) });
  await promisify(server.bindAsync.bind(server))(bind, grpc.ServerCredentials.createInsecure());
  await serveCommands({});
}
