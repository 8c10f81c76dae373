/* Has SQLite linked in, and keeps a structure of its own that resembles SQLite's record of an open file. */
#include <fcntl.h>
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>

static long values[2] = {3, 4};
static volatile struct {
	long *columns[3];
	int fd;
	long unused[3];
	const char *path;
} table = {{values, values, values}};

int main(void) {
	sqlite3 *db;
	table.path = sqlite3_mprintf("%s/ledger", getenv("TMPDIR"));
	if (sqlite3_open(table.path, &db) != SQLITE_OK || (table.fd = open(table.path, O_RDWR)) < 0 || system("gate 1")) return 1;
	printf("%d\n", sqlite3_exec(db, "create table entries(amount)", NULL, NULL, NULL));
	if (system("gate 2")) return 1;
	printf("%d\n", sqlite3_exec(db, "insert into entries values(5)", NULL, NULL, NULL));
	printf("%ld %ld\n", table.columns[2][0], table.columns[2][1]);
}
