import { api, bodyOf } from "../api/client";
import type { Schemas } from "../api/types";

export function ofRoute(app: { id: string }, id: string) {
  return { params: { path: { app: app.id, kind: "http", id: id.replace(/^http\//, "") } } };
}

export async function updateRoute(app: { id: string }, id: string, changes: Partial<Schemas["Route"]>) {
  const route = await bodyOf(api.GET("/apps/{app}/routes/{kind}/{id}", ofRoute(app, id)));
  // The controller keeps the certificate if none is sent.
  const body = { ...route, certificate: undefined, tls_cert: undefined, tls_key: undefined, ...changes };
  await api.PUT("/apps/{app}/routes/{kind}/{id}", { ...ofRoute(app, id), body });
}
