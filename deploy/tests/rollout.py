"""The playbook's decisions, on the status that the tests of `regent` keep current. Needs deploy/ansible in PYTHONPATH."""

import json
import tempfile
import unittest
from pathlib import Path
from unittest.mock import patch

from regent_rollout import decide
from regent_rollout.cluster import Cluster, Stop
from regent_rollout.decide import DRIFT, Host, Problem

from machines import ROOT

HOSTS = [Host(name, node, "orders", f"orders-{name}") for node, name in enumerate(["us-east", "us-west", "eu-west"], 1)]
PRIMARY, WEST, EUROPE = ALL = [host.instance for host in HOSTS]


class Decisions(unittest.TestCase):
    def setUp(self) -> None:
        self.status = json.loads((ROOT / "client/command/tests/golden/status.json").read_text())
        self.group = self.status["groups"][0]

    def add(self, problem: Problem) -> None:
        self.status.setdefault("problem_details", []).append({"degree": "problem", "text": problem.kind, **problem._asdict()})

    def test_the_primary_comes_last_unless_it_has_a_problem(self) -> None:
        self.assertEqual(decide.in_order(self.status, HOSTS), [*HOSTS[1:], HOSTS[0]])
        self.add(Problem("archive_fails", "orders", PRIMARY))
        self.assertEqual(decide.in_order(self.status, HOSTS), HOSTS)

    def test_a_host_that_gains_a_program_follows_the_primary(self) -> None:
        witness = Host("witness", 4, "orders", "orders-witness", plan={"enable": ["regent-agent"]})
        self.assertEqual(decide.in_order(self.status, [witness, *HOSTS])[-1], witness)

    def test_only_a_group_without_a_standby_may_lack_a_failover_candidate(self) -> None:
        hosts = [*HOSTS, Host("a", group="single"), Host("b", group="single", is_edge=True), Host("witness")]
        self.assertEqual(decide.inherent(hosts, False), {Problem("no_heir", "single")})
        self.assertEqual(decide.inherent(HOSTS, True), {Problem("majority_at_risk", "orders")})

    def test_a_limit_rises_on_standbys_first_and_falls_on_the_primary_first(self) -> None:
        self.group["instances"][0]["pending_restart"] = ["max_connections"]
        self.assertEqual(decide.restarts(self.group, ALL, [WEST], decide.lowers_limit(self.group)), [PRIMARY, WEST])
        self.group["instances"][1]["pending_restart"] = ["max_connections"]
        self.assertEqual(decide.restarts(self.group, ALL, [], decide.lowers_limit(self.group)), [WEST, PRIMARY])

    def test_stopped_and_excluded_instances_are_not_restarted(self) -> None:
        self.group["stopped_instances"] = [WEST]
        self.assertEqual(decide.restarts(self.group, [WEST, EUROPE], ALL, False), [EUROPE])

    def test_no_node_restarts_that_the_majority_needs(self) -> None:
        self.add(Problem("node_unreachable", node=3))
        self.assertEqual([decide.missing_voters(self.status, node) for node in (1, 3, 4)], [{3}, set(), set()])
        self.group["electorate"] = [1, 2, 3, 4, 5]
        self.assertEqual(decide.missing_voters(self.status, 1), set())

    def test_a_proxy_is_recognized_by_a_truncated_name_but_not_by_a_similar_one(self) -> None:
        self.group["proxies"] = [{"region": "eu", "name": "db-1"}, {"region": "eu", "name": "x" * 35}]
        hosts = [Host(name, proxy=f"eu {name}") for name in ("db-1", "db-10", "x" * 50)]
        self.assertEqual(list(decide.problems(self.status, hosts)), [Problem("proxy_missing", proxy="eu db-10")])

    def test_a_region_that_still_copies_has_not_joined_its_union(self) -> None:
        union = {"regions": {"a": "x-a", "b": "x-b", "c": "x-c"}, "states": {"a": "active", "c": "copying"}}
        self.assertEqual([decide.has_joined(union, f"x-{region}") for region in "abcd"], [True, True, False, False])

    def test_only_a_new_problem_stops_a_run_and_also_the_next_one(self) -> None:
        self.enterContext(patch.object(Cluster, "status", return_value=self.status))
        cluster = Cluster(Path(self.enterContext(tempfile.TemporaryDirectory())), patience=0)
        self.add(Problem("disk_low", "orders", WEST))
        cluster.remember(decide.problems(self.status, HOSTS))
        self.add(Problem("other_settings", "orders", WEST))
        cluster.settle(HOSTS, DRIFT, 0)
        self.group["instances"][2]["streaming"] = False
        cluster.remember(decide.problems(self.status, HOSTS))
        with self.assertRaisesRegex(Stop, "problem:\norders-eu-west does not stream\nCorrect"):
            cluster.settle(HOSTS, DRIFT, 0)

    def test_what_a_union_can_fix_only_after_its_upgrade_counts_only_at_the_end(self) -> None:
        self.enterContext(patch.object(Cluster, "status", return_value=self.status))
        cluster = Cluster(Path(self.enterContext(tempfile.TemporaryDirectory())), patience=0)
        self.add(Problem("union_table_outdated", "orders"))
        self.add(Problem("union_numbers_collide", "orders"))
        cluster.settle(HOSTS, DRIFT, 0)
        with self.assertRaisesRegex(Stop, "union_table_outdated\nunion_numbers_collide"):
            cluster.settle(HOSTS, (), 0)

    def test_so_it_does_if_an_old_node_cannot_name_it(self) -> None:
        self.enterContext(patch.object(Cluster, "status", return_value=self.status))
        cluster = Cluster(Path(self.enterContext(tempfile.TemporaryDirectory())), patience=0)
        for part in decide.UNNAMED:
            self.assertIn(part, "".join(file.read_text() for file in Path("client/union/sql").rglob("*.sql")))
            self.add(Problem("other", "orders"))
            self.status["problem_details"][-1]["text"] = f"orders: union shop: {part}"
        cluster.settle(HOSTS, DRIFT, 0)
        with self.assertRaises(Stop):
            cluster.settle(HOSTS, (), 0)
        self.add(Problem("other", "orders"))
        with self.assertRaises(Stop):
            cluster.settle(HOSTS, DRIFT, 0)


unittest.main()
