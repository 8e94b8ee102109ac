"""Runs a step of the playbook on the administration machine.

A module would need Python on the hosts, and would get keys and passwords as arguments, which Ansible logs. Here they
travel only on the standard input of a shell command.
"""

import sys
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleConnectionFailure  # type: ignore[import, unused-ignore]
from ansible.plugins.action import ActionBase  # type: ignore[import, unused-ignore]

sys.path.append(str(Path(__file__).resolve().parents[1]))
from regent_rollout.cluster import Stop
from regent_rollout.remote import Unreachable
from regent_rollout.steps import Steps


class ActionModule(ActionBase):  # type: ignore[misc]
    def run(self, tmp: None = None, task_vars: Any = None) -> dict[str, Any]:
        super().run(tmp, task_vars)
        try:
            steps = Steps(task_vars["inventory_hostname"], task_vars, self.execute, self._display.display)
            result = getattr(steps, self._task.args["step"])() or {}
        except Unreachable as error:
            raise AnsibleConnectionFailure(str(error)) from error
        except (Stop, OSError) as error:
            return {"failed": True, "msg": str(error).splitlines()}
        return {"changed": steps.has_changed, **result}

    def execute(self, script: str, stdin: bytes) -> str:
        try:
            result = self._low_level_execute_command(script, in_data=stdin)
        except AnsibleConnectionFailure as error:
            raise Unreachable(" ".join(str(error).split())) from error
        if result["rc"] != 0:
            raise Stop(result["stderr"][-4000:] or f"a command on the host exited with {result['rc']}")
        return str(result["stdout"])
