import { QueryClientProvider } from "@tanstack/react-query";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { BrowserRouter, Route, Routes } from "react-router";

import { queryClient } from "./api/session";
import { RequireLogin, SessionProvider } from "./components/SessionProvider";
import { Shell } from "./components/Shell";
import { AccountPage } from "./pages/AccountPage";
import { AuthorizePage } from "./pages/AuthorizePage";
import { HomePage } from "./pages/HomePage";
import { InvitationPage } from "./pages/InvitationPage";
import { LoginPage } from "./pages/LoginPage";
import { NotFoundPage } from "./pages/NotFoundPage";
import "./ui/tokens.css";
import "./ui/layout.css";
import "./ui/controls.css";

const root = document.getElementById("root");
if (!root) throw new Error("index.html has no element #root");

createRoot(root).render(
  <StrictMode>
    <QueryClientProvider client={queryClient}>
      <BrowserRouter>
        <SessionProvider>
          <Routes>
            <Route path="login" element={<LoginPage />} />
            <Route path="invitation" element={<InvitationPage />} />
            <Route element={<RequireLogin />}>
              <Route path="authorize" element={<AuthorizePage />} />
              <Route element={<Shell />}>
                <Route index element={<HomePage />} />
                <Route path="account" element={<AccountPage />} />
              </Route>
            </Route>
            <Route path="*" element={<NotFoundPage />} />
          </Routes>
        </SessionProvider>
      </BrowserRouter>
    </QueryClientProvider>
  </StrictMode>,
);
