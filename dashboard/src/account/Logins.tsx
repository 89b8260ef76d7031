import { useMutation } from "@tanstack/react-query";
import { LogOut } from "lucide-react";
import { useState } from "react";

import { api, POLL_SLOWLY, useApi } from "../api/client";
import type { Login } from "../api/types";
import { flynn } from "../text/command";
import { Action } from "../ui/Action";
import { Badge } from "../ui/Badge";
import { Button } from "../ui/Button";
import { Dialog } from "../ui/Dialog";
import { Form } from "../ui/Form";
import { Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";

export function Logins() {
  const logins = useApi("get", "/logins", undefined, POLL_SLOWLY);

  return (
    <Section title="Logins" description="You are logged in at these places." actions={<LogOutEverywhere />}>
      <Loaded query={logins}>
        {(rows) => (
          <Table
            label="Logins"
            rows={rows.toReversed()}
            rowKey={(login) => login.id}
            columns={{
              Login: (login) => (
                <Detailed
                  detail={[login.address, login.is_single_sign_on && "Single sign-on"].filter(Boolean).join(" · ")}
                >
                  <strong>{login.is_browser ? "Browser" : "Command line"}</strong>{" "}
                  {login.is_current && <Badge tone="success">This browser</Badge>}
                </Detailed>
              ),
              Began: (login) => <Time value={login.created_at} />,
              Expires: (login) => <Time value={login.expires_at} />,
            }}
            actions={(login) => !login.is_current && <EndLogin login={login} />}
          />
        )}
      </Loaded>
    </Section>
  );
}

function EndLogin({ login: { id, address, is_browser } }: { login: Login }) {
  return (
    <Action
      icon={LogOut}
      title={`End the login from ${address || "an unknown address"}`}
      description={`That ${is_browser ? "browser" : "client"} loses its access at once, and has to log in again.`}
      submitLabel="End login"
      isDestructive
      // The client has no command for a single login.
      command={() => ""}
      run={() => api.DELETE("/logins/{id}", { params: { path: { id } } })}
      success="Ended the login."
    />
  );
}

/** This is no `<Action>`, because the browser asks before it leaves a page on which an action runs. */
function LogOutEverywhere() {
  const [isOpen, setOpen] = useState(false);
  const logOut = useMutation({
    mutationFn: () => api.DELETE("/logins"),
    // Loading a new document drops everything that this person has fetched.
    onSuccess: () => location.replace("/login"),
  });

  return (
    <>
      <Button aria-haspopup="dialog" onPress={() => setOpen(true)}>
        Log out everywhere
      </Button>
      {isOpen && (
        <Dialog title="Log out everywhere" onClose={() => setOpen(false)}>
          <Form
            mutation={logOut}
            submitLabel="End all logins"
            variant="danger"
            command={() => flynn("logout", "--everywhere")}
            onSubmit={() => logOut.mutate()}
            onCancel={() => setOpen(false)}
          >
            <p>
              All of your browsers and clients are logged out, including this browser. Your tokens for scripts stay.
            </p>
          </Form>
        </Dialog>
      )}
    </>
  );
}
