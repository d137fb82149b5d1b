"""Runs the SQL shell in a pseudoterminal and checks its output. Usage: shell.py COMMAND [ARGUMENT...]"""

import os
import pty
import select
import sys
import termios

child, terminal = pty.fork()
if child == 0:
    # Without NOFLSH, Ctrl-C discards pending terminal output, which may include the shell's response.
    modes = termios.tcgetattr(0)
    modes[3] |= termios.NOFLSH
    termios.tcsetattr(0, termios.TCSANOW, modes)
    os.execve(sys.argv[1], sys.argv[1:], {**os.environ, "TERM": "xterm"})
screen = b""


def expect(*texts):
    global screen
    for text in map(str.encode, texts):
        for _ in range(1200):
            if text in screen:
                break
            if select.select([terminal], [], [], 0.1)[0]:
                screen += os.read(terminal, 4096)
        assert text in screen, f"{text} is not in {screen}"
        screen = screen.split(text, 1)[1]


def press(keys, *outputs):
    os.write(terminal, keys.encode())
    expect(*outputs, "sql> ")


# Use long numbers so that they cannot match a duration or a cursor position in the output.
expect("sql> ")
press("create table pets (id integer not null,\r name varchar(9));\r", "done")
press("insert into pe\tvalues (4000000, 'Rex');\r", "1 row changed")
press("\x1b[A\r", "1 row changed")
press("select sum(id) + 1 from pets;\rselect sum(id) + 2 from pets;\r", "8000001", "8000002")
press("\\export pets.parquet select * from pets;\r", "\n")
press("\\import pets pets.parquet\r", "\n")
press("select sum(id) from pets;\r", "16000000")
endless = "select count(*) from generate_series(1, 99999) a, generate_series(1, 99999) b;"
os.write(terminal, f"select 7000 * 1100; {endless}\r".encode())
expect("7700000")
press("\x03", "interrupted")
press("select 6000 * 7000;\r", "42000000")
os.write(terminal, b"\x04")
assert os.waitpid(child, 0)[1] == 0
assert '"select 6000 * 7000;"' in open("history").read()
