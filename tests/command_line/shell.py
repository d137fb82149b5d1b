"""Runs the command of its arguments, which is the shell, in a terminal, and fails unless it shows what it should."""

import os
import pty
import select
import sys
import termios

child, terminal = pty.fork()
if child == 0:
    os.execve(sys.argv[1], sys.argv[1:], {**os.environ, "TERM": "xterm"})
screen = b""


def expect(*texts, while_waiting=lambda: None):
    global screen
    for text in map(str.encode, texts):
        for _ in range(1200):
            if text in screen:
                break
            while_waiting()
            if select.select([terminal], [], [], 0.1)[0]:
                screen += os.read(terminal, 4096)
        assert text in screen, f"{text} is not in {screen}"
        screen = screen.split(text, 1)[1]


def press(keys, *answers):
    os.write(terminal, keys.encode())
    expect(*answers, "sql> ")


def interrupt():
    # While a line is edited, Ctrl-C is a key like any other.
    if termios.tcgetattr(terminal)[3] & termios.ISIG:
        os.write(terminal, b"\x03")


expect("sql> ")
press("create table pets (id integer not null,\r name varchar(9));\r", "done")
press("insert into pe\tvalues (40, 'Rex');\r", "1 row changed")
press("\x1b[A\r", "1 row changed")
press("select sum(id) + 1 from pets;\rselect sum(id) + 2 from pets;\r", "81", "82")
press("\\export pets.parquet select * from pets;\r", "\n")
press("\\import pets pets.parquet\r", "\n")
press("select sum(id) from pets;\r", "160")
os.write(terminal, b"select count(*) from generate_series(1, 99999) a, generate_series(1, 99999) b;\r")
expect("the answer is not waited for", "sql> ", while_waiting=interrupt)
press("select 6 * 7;\r", "42")
os.write(terminal, b"\x04")
assert os.waitpid(child, 0)[1] == 0
assert '"select 6 * 7;"' in open("history").read()
