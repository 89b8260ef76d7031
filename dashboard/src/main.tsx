import "./ui/styles/index.css";

import { QueryClientProvider } from "@tanstack/react-query";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { createBrowserRouter } from "react-router";
import { RouterProvider } from "react-router/dom";

import { queryClient } from "./api/cache";
import { SessionProvider } from "./login/SessionProvider";
import { prefetchPages, routes } from "./routes";

const root = document.getElementById("root");
if (!root) throw new Error("index.html has no element #root");

createRoot(root).render(
  <StrictMode>
    <QueryClientProvider client={queryClient}>
      <SessionProvider>
        <RouterProvider router={createBrowserRouter(routes)} />
      </SessionProvider>
    </QueryClientProvider>
  </StrictMode>,
);
prefetchPages();

// Some actions take several requests. Closing the tab would leave them half done.
addEventListener("beforeunload", (event) => {
  if (queryClient.isMutating({ mutationKey: ["action"] }) > 0) event.preventDefault();
});
