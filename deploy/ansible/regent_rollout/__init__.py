"""The steps of the playbook. Nothing here imports Ansible."""
