/**
 * The part of mod.ts that says what a service is, without the node that runs it. The file that
 * servers and their clients share imports this, and is loaded and type-checked without the rest.
 * @module
 */
export type {
  CallContext,
  CallOptions,
  Client,
  ClientOptions,
  ErrorSchemas,
  Handler,
  Handlers,
  MethodDefinition,
  Methods,
  Middleware,
  MiddlewareCall,
  RouteOptions,
  ServeOptions,
  ServiceDefinition,
  ServiceListing,
  StreamMethod,
  UnaryMethod,
  UploadContext,
} from "./core/contracts/services.ts";
export { defineService } from "./core/kit/define_service.ts";
export {
  CallError,
  type CallFailure,
  isServiceError,
  type ServiceError,
  serviceError,
} from "./core/kit/failure.ts";
