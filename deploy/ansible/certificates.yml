# What regent-renew@.timer runs. It asks no node, so it also works after the certificates have expired.
# A host that is down holds up no other.
- name: Deliver renewed certificates
  hosts: regent
  gather_facts: false
  tasks:
    - name: Copy renewed certificates
      regent: { step: certificates }
      when: not ansible_check_mode
