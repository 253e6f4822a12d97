/** The OpenAPI document of the public gateway, as one client sees it. */
import type { ServiceDescription } from "../../../../core/mod.ts";
import { covers } from "../../../shared/calls/closed_names.ts";
import { OpenApiDocument } from "../../../shared/http/openapi_document.ts";
import { addService } from "../../../shared/http/openapi_services.ts";
import { httpMethodsOf } from "../http/transport_check.ts";
import type { Config } from "./config.ts";

/** @param services with only the methods that the client may call. */
export function publicOpenApi(config: Config, services: readonly ServiceDescription[]): object {
  const schemes = securitySchemesOf(config);
  const credentials = Object.keys(schemes).map((name) => ({ [name]: [] }));
  const document = new OpenApiDocument();
  for (const service of services) {
    addService(document, service, {
      httpMethodsOf: (method) => httpMethodsOf(method, service.session === true),
      securityOf: (method) =>
        covers(config.anonymous, service.name, method) ? [{}, ...credentials] : credentials,
    });
  }
  return document.complete({ title: "mycnet gateway", version: "1" }, schemes);
}

/** The gateway cannot know which header or cookie an application's own authenticator reads. */
function securitySchemesOf({ tokens, jwt }: Config): Record<string, object> {
  const bearer = { type: "http", scheme: "bearer" };
  return {
    ...(Object.keys(tokens).length > 0 && { token: bearer }),
    ...(jwt &&
      { jwt: { ...bearer, bearerFormat: "JWT", description: `Issued by ${jwt.issuer}.` } }),
  };
}
