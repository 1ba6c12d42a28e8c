"""A benchmark: the p99 of acks beside 200 Kerberos logins a second, divided by that without them.

After `run kerberos`, start it in the folder above with FLUMEN and CLIENTS set: python3 -m kerberos.login_cost"""

import subprocess
from statistics import median

from kerberos.company import Company

ROUNDS = 7


def main() -> None:
    ratios = []
    with Company() as site:
        site.start()
        for _ in range(ROUNDS):
            alone = float(subprocess.check_output(site.franz_go("acks")))
            # The clients' own cryptography would run on other machines.
            with subprocess.Popen(["chrt", "--idle", "0", *site.franz_go("logins")], stdout=subprocess.PIPE) as logins:
                beside = float(subprocess.check_output(site.franz_go("acks")))
                print(f"p99 {alone:.2f} ms, and {beside:.2f} ms beside {float(logins.communicate()[0]):.0f} logins/s", flush=True)
            ratios.append(beside / alone)
    print(f"ratio {median(ratios):.2f} ({min(ratios):.2f}–{max(ratios):.2f})")


if __name__ == "__main__":
    main()
