"""Writes payments.csv: the last eight weeks of synthetic card payments with two kinds of fraud.

A stolen card makes a burst of larger payments. At a compromised terminal, most payments are fraud for three
weeks. docs/guides/own-data.md uses the file.
"""

import csv
import random
from datetime import UTC, datetime, timedelta

DAYS, CUSTOMERS, TERMINALS = 56, 150, 60
START = datetime.now(UTC) - timedelta(days=DAYS)

random.seed(1)
compromised = {terminal: terminal * 8 - 5 for terminal in range(7)}
payments = []
for customer in range(CUSTOMERS):
    usual = random.uniform(10, 90)
    for _ in range(random.randint(15, 55)):
        day, terminal = random.uniform(0, DAYS), random.randrange(TERMINALS)
        is_fraud = 0 <= day - compromised.get(terminal, DAYS) < 21 and random.random() < 0.8
        payments.append((day, customer, terminal, usual * random.lognormvariate(0, 0.4), is_fraud))
    if random.random() < 0.3:
        stolen = random.uniform(0, DAYS - 1)
        for _ in range(random.randint(3, 8)):
            day, terminal = stolen + random.uniform(0, 0.1), random.randrange(TERMINALS)
            payments.append((day, customer, terminal, usual * random.uniform(1.5, 6), True))

with open("payments.csv", "w", newline="") as file:
    writer = csv.writer(file)
    writer.writerow(["payment_id", "created_at", "customer_id", "terminal_id", "amount", "is_fraud"])
    for number, (day, customer, terminal, amount, is_fraud) in enumerate(payments):
        at = f"{START + timedelta(days=day):%Y-%m-%dT%H:%M:%SZ}"
        writer.writerow([f"p{number}", at, f"c{customer}", f"t{terminal}", f"{amount:.2f}", int(is_fraud)])
print(f"wrote {len(payments)} payments to payments.csv")
