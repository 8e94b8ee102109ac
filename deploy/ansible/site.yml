# Brings the hosts to what `regent init` has written. See docs/install.md.
#
#   ansible-playbook -i DIR/inventory.json site.yml [-e packages=DIR] [-e patience=SECONDS] [--check] [--limit HOSTS]
#
# The steps are the methods of regent_rollout/steps.py.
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

- name: Complete the cluster
  hosts: regent
  gather_facts: false
  any_errors_fatal: true
  tasks:
    # These come last, because the others have to admit them.
    - name: Set up new hosts
      regent: { step: setup }
      throttle: "{{ 0 if regent_run.is_first else 1 }}"
      when: inventory_hostname in regent_run.new and not ansible_check_mode

    - name: Add nodes, create groups, and wait for the standbys
      regent: { step: join }
      run_once: true

    - name: Restart PostgreSQL where needed, one instance at a time
      regent: { step: restart_postgres }
      run_once: true

    - name: Create roles and databases on each primary
      regent: { step: sql }

    - name: Check that no new problem is left
      regent: { step: finish }
      run_once: true
      when: not ansible_check_mode
