# Brings the hosts to what `regent init` has written. See docs/install.md.
#
#   ansible-playbook -i DIR/inventory.json site.yml [-e packages=DIR] [-e patience=SECONDS] [--check] [--limit HOSTS]
#                    [-e give_up=NODE,...] [-e restore=latest|TIME]
#
# The steps are the methods of `Steps`, in regent_rollout/steps.py.
- name: Plan the removal of hosts
  hosts: regent_removed
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Look for services that still run
      regent: { step: plan_removal }
      register: regent_plan

- name: Plan
  hosts: regent
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Compare each host with its files
      regent: { step: plan }
      register: regent_plan

    # After they have expired, no host is healthy until all have new ones.
    - name: Copy renewed certificates
      regent: { step: certificates }
      when: regent_plan.steps.renew is defined and not ansible_check_mode

    - name: Record the problems that the cluster has already
      regent: { step: begin }
      run_once: true
      register: regent_run

    - name: Ask before giving up a node
      ansible.builtin.pause: { prompt: "{{ regent_run.question }}" }
      run_once: true
      register: regent_answer
      when: regent_run.question | length > 0

    - name: Move primaries and votes away from what has left the file
      regent: { step: leave }
      run_once: true

    - name: Put the hosts in order
      ansible.builtin.add_host: { name: "{{ item }}", groups: regent_in_order }
      loop: "{{ regent_run.running + regent_run.new }}"
      changed_when: false

- name: Update a running host
  hosts: regent_in_order
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Run setup, restart outdated services, and stop at a new problem
      regent: { step: update }
      when: inventory_hostname in regent_run.running and not ansible_check_mode

- name: Add what is new
  hosts: regent
  gather_facts: false
  any_errors_fatal: true
  tasks:
    # These come last, because the others have to admit them.
    - name: Set up new hosts
      regent: { step: setup }
      throttle: "{{ 0 if regent_run.is_parallel | default(false) else 1 }}"
      when: inventory_hostname in regent_run.new and not ansible_check_mode

    - name: Add nodes, set the voters, create groups, and wait for the standbys
      regent: { step: join }
      run_once: true

    - name: Remove instances that have left the file
      regent: { step: remove_instances }
      run_once: true

- name: Stop what has left the file
  hosts: regent:regent_removed
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Stop its services, and keep its data
      regent: { step: stop }
      when: regent_departures | default([]) | length > 0 and not ansible_check_mode

- name: Complete the cluster
  hosts: regent
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Revoke the certificates of what has left
      regent: { step: revoke }
      run_once: true

    - name: Give the nodes the revocation list
      regent: { step: deliver_revocations }
      when: not ansible_check_mode

    - name: Restart nodes that have waited for the new voters
      regent: { step: restart_node }
      throttle: 1
      when: not ansible_check_mode

    - name: Restore the backups of a lost cluster
      regent: { step: restore }
      when: restore is defined

    - name: Restart PostgreSQL where needed, one instance at a time
      regent: { step: restart_postgres }
      run_once: true

    - name: Create roles and databases on each primary
      regent: { step: sql }

    - name: Check that no new problem is left
      regent: { step: finish }
      run_once: true
      when: not ansible_check_mode
