import { useQuery } from "@tanstack/react-query";

import { api, bodyOf } from "../api/client";
import { hasStatus } from "../api/error";
import type { Release } from "../api/types";
import { ChangeList } from "../ui/ChangeList";
import { Loaded } from "../ui/States";
import { compareReleases } from "./compare";

async function fetchRelease(id: string | undefined): Promise<Release> {
  return id ? bodyOf(api.GET("/releases/{id}", { params: { path: { id } } })) : {};
}

export function Differences({ from, to }: { from: string | undefined; to: string }) {
  const query = useQuery({
    queryKey: ["differences", from, to],
    queryFn: async () => compareReleases(...(await Promise.all([fetchRelease(from), fetchRelease(to)]))),
  });
  if (hasStatus(query.error, 404))
    return <p className="muted">One of the two releases was deleted, so Flynn cannot compare them.</p>;

  return (
    <Loaded query={query}>
      {(changes) => (
        <div className="stack tight">
          <ChangeList changes={changes} />
          <p className="hint">
            {changes.length === 0 && "The code and the names of the variables are the same. "}The values of variables
            are hidden, so they are not compared.
          </p>
        </div>
      )}
    </Loaded>
  );
}
